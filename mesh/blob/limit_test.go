package blob_test

import (
	"errors"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
)

func TestLimitEvictsAllButPinnedAndHeldBlobs(t *testing.T) {
	const size = 100 << 10
	s := open(t, t.TempDir(), blob.Config{Elastic: true})
	pinned, held, cached := put(t, s, content(size, 1)), put(t, s, content(size, 2)), put(t, s, content(size, 3))
	if err := s.Pin(pinned, record.At(time.Now().Add(time.Hour))); err != nil {
		t.Fatal(err)
	}
	release := s.Hold(held)
	s.SetLimit(size * 5 / 2)
	if used, kept := s.Usage(); !s.Has(pinned) || !s.Has(held) || s.Has(cached) || used/size != 2 || kept/size != 1 {
		t.Errorf("%d bytes are used and %d kept; the cached blob is left: %v", used, kept, s.Has(cached))
	}
	if _, err := s.PutBytes(content(size, 4)); !errors.Is(err, blob.ErrFull) {
		t.Errorf("a blob beyond the limit: %v", err)
	}
	release()
	put(t, s, content(size, 4))
	if s.Has(held) {
		t.Error("a released blob was not evicted")
	}
	s.SetLimit(0)
	put(t, s, content(3*size, 5))
}

func TestDropUnusedSparesRecentAndPinnedBlobs(t *testing.T) {
	const size = 100 << 10
	now := time.Now()
	s := open(t, t.TempDir(), blob.Config{Now: func() time.Time { return now }})
	pinned, old := put(t, s, content(size, 1)), put(t, s, content(size, 2))
	if err := s.Pin(pinned, record.At(now.Add(time.Hour))); err != nil {
		t.Fatal(err)
	}
	now = now.Add(time.Minute)
	recent := put(t, s, content(size, 3))
	if freed := s.DropUnused(now); freed/size != 1 || s.Has(old) || !s.Has(pinned) || !s.Has(recent) {
		t.Errorf("%d bytes were freed, want only the old blob", freed)
	}
}
