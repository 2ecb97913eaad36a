package blob_test

import (
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
)

func TestKeptBlobOutlastsItsPinACleanAndARestart(t *testing.T) {
	dir := t.TempDir()
	s, err := blob.Open(dir, nil, blob.Config{})
	if err != nil {
		t.Fatal(err)
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	pinned, unpinned, replaced := put(t, s, content(1<<20, 1)), put(t, s, content(1<<20, 2)), put(t, s, content(1<<20, 3))
	later := time.Now().Add(time.Hour)
	check(s.Pin(pinned, record.At(later)))
	check(s.Keep("name", replaced))
	check(s.Keep("name", pinned, unpinned))
	check(s.Close())

	s = open(t, dir, blob.Config{})
	check(s.Sweep(record.At(later) + 1))
	s.DropUnused(later)
	if !s.Has(pinned) || !s.Has(unpinned) || s.Has(replaced) {
		t.Fatalf("has pinned %v, unpinned %v, replaced %v", s.Has(pinned), s.Has(unpinned), s.Has(replaced))
	}
	check(s.Keep("name"))
	if s.Has(pinned) || len(s.KeptNames()) > 0 {
		t.Errorf("a blob with an expired pin stays, or the names %q", s.KeptNames())
	}
}
