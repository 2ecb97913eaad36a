package blob_test

import (
	"bytes"
	"errors"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
)

func TestElasticStoreFollowsTheFreeSpace(t *testing.T) {
	const mib = 1 << 20
	free := uint64(64 * mib)
	s, err := blob.Open(t.TempDir(), nil, blob.Config{
		Size: 4 * mib, Elastic: true, FreeSpace: func(string) (uint64, error) { return free, nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	put := func(fill byte, size int) record.Ref {
		t.Helper()
		ref, err := s.PutBytes(bytes.Repeat([]byte{fill}, size))
		if err != nil {
			t.Fatal(err)
		}
		free -= uint64(size)
		return ref
	}
	kept, stale := put(1, 6*mib), put(2, 6*mib)
	if got := s.Capacity() / mib; got != 32 || !s.Has(kept) || !s.Has(stale) {
		t.Errorf("the capacity is %d MiB, want 32 with both blobs", got)
	}
	s.MarkStale(stale)
	put(3, mib)
	if !s.Has(kept) || s.Has(stale) {
		t.Errorf("the store has the recent blob: %v, and the stale one: %v", s.Has(kept), s.Has(stale))
	}
	if _, err := s.PutBytes(make([]byte, 64*mib)); !errors.Is(err, blob.ErrFull) {
		t.Errorf("a blob as large as the disk gives %v", err)
	}
}
