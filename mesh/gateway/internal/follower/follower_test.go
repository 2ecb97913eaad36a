package follower

import (
	"slices"
	"testing"

	"idlemesh/ledger/record"
)

// Entries are applied once and in order, even if they arrive out of order or repeatedly.
func TestEntriesInOrder(t *testing.T) {
	var got []uint64
	f := New(record.NodeID{1}, nil, nil, func(e Entry) { got = append(got, e.Index) })
	for _, index := range []uint64{2, 1, 2, 0, 1, 4, 3, 4, 6} {
		f.receive(Entry{Index: index})
	}
	if !slices.Equal(got, []uint64{0, 1, 2, 3, 4}) || len(f.outOfOrder) != 1 {
		t.Errorf("applied %v with %d entries buffered, want 0 to 4 with 1 buffered", got, len(f.outOfOrder))
	}
}
