package tree

import (
	"fmt"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
)

type storedHashes []tlog.Hash

func (h storedHashes) ReadHashes(at []int64) ([]tlog.Hash, error) {
	out := make([]tlog.Hash, len(at))
	for i, n := range at {
		if n >= int64(len(h)) {
			return nil, fmt.Errorf("hash %d of %d", n, len(h))
		}
		out[i] = h[n]
	}
	return out, nil
}

// TestCompactRangeMatchesTlog compares the compact range's roots and stored hashes with those of package tlog at each
// tree size.
func TestCompactRangeMatchesTlog(t *testing.T) {
	var stored storedHashes
	var e CompactRange
	for i := range 300 {
		if root, err := tlog.TreeHash(int64(i), stored); err != nil || record.Ref(root) != e.Root() {
			t.Fatalf("size %d: root %v, want %v, %v", i, e.Root(), root, err)
		}
		if again, err := ReadCompactRange(uint64(i), stored); err != nil || again.Root() != e.Root() ||
			len(again) != len(e) {
			t.Fatalf("size %d: read %v, %v; want %v", i, again, err, e)
		}
		leaf := fmt.Append(nil, "leaf ", i)
		want, err := tlog.StoredHashes(int64(i), leaf, stored)
		if err != nil {
			t.Fatal(err)
		}
		got := e.Add(uint64(i), leaf)
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Fatalf("leaf %d completes %v, want %v", i, got, want)
		}
		stored = append(stored, got...)
	}
}
