package market

import (
	"slices"
	"testing"

	"idlemesh/ledger/record"
)

func TestWarmNodesAreAskedToBid(t *testing.T) {
	n := census{t: Task{Warm: map[record.NodeID]uint64{{2}: 1, {4}: 1, {5}: 1, {9}: 1}}}
	for i := range byte(6) {
		n.fits = append(n.fits, fit{Candidate: &Candidate{ID: record.NodeID{i}}})
	}
	want := []record.NodeID{{1}, {2}, {4}}
	if got := n.withWarm([]record.NodeID{{1}, {2}}, 1); !slices.Equal(got, want) {
		t.Errorf("shortlist = %v, want %v", got, want)
	}
}
