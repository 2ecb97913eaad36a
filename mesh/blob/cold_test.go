package blob

import (
	"bytes"
	"fmt"
	"testing"

	"idlemesh/ledger/record"
)

// Blobs whose entries have left memory can still be read, pinned, erased, expired and evicted.
func TestColdBlobsBehaveLikeOthers(t *testing.T) {
	const n, size = 4 * maxHot, 8
	dir, cfg := t.TempDir(), Config{Size: 2 * n * (size + recHeaderSize)}
	s, err := Open(dir, nil, cfg)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(err)
	put := func(until record.Millis, first int) []record.Ref {
		var blobs [][]byte
		for i := range n {
			blobs = append(blobs, fmt.Appendf(nil, "%*d", size, first+i))
		}
		refs, err := s.PutAll(until, blobs...)
		check(err)
		return refs
	}
	stored := func(refs []record.Ref) (count int) {
		for _, ref := range refs {
			if s.Has(ref) {
				count++
			}
		}
		return count
	}
	pinned, cached := put(1000, 0), put(0, n)
	check(s.Close())
	s, err = Open(dir, nil, cfg)
	check(err)
	defer s.Close()
	if len(s.blobs) > maxHot || stored(pinned)+stored(cached) != 2*n {
		t.Fatalf("%d entries are in memory, %d blobs are stored", len(s.blobs), stored(pinned)+stored(cached))
	}
	if b, err := s.Bytes(pinned[7], size); err != nil || !bytes.HasSuffix(b, []byte(" 7")) {
		t.Errorf("read %q, %v", b, err)
	}
	check(s.PinAll(3000, cached[0], pinned[0]))
	if freed, err := s.Erase(pinned[1], cached[1]); freed != 2*size || err != nil {
		t.Errorf("erased %d bytes: %v", freed, err)
	}
	newer := put(3000, 2*n)
	if stored(pinned) != n-1 || stored(cached) != 1 {
		t.Errorf("%d pinned and %d cached blobs survived the eviction", stored(pinned), stored(cached))
	}
	s.log.active = nil // Sweep compacts only a sealed segment.
	check(s.PinAll(1500, record.Ref{1}))
	_, err = s.Erase(newer[n/2:]...)
	check(err)
	check(s.Sweep(2000))
	if stored(pinned) != 1 || len(s.blobs) > maxHot || s.log.segment(1) != nil {
		t.Errorf("%d blobs outlived their pins, %d entries are in memory, segments: %v",
			stored(pinned), len(s.blobs), s.log.all)
	}
	for _, ref := range append(newer[:n/2], cached[0], pinned[0]) {
		_, err := s.Bytes(ref, size)
		check(err)
	}
}
