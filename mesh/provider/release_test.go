package provider

import (
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// TestRelease: only the gateway that was given a bid frees its slot, and only once.
func TestRelease(t *testing.T) {
	p, gateway, other := start(t, 2), wire.Caller{ID: newKey(t).ID()}, wire.Caller{ID: newKey(t).ID()}
	job, err := record.Sign(newKey(t), record.Job{Tier: record.Bronze, Delegate: gateway.ID, Shards: 2})
	if err != nil {
		t.Fatal(err)
	}
	r, err := p.bid(t.Context(), gateway, wire.Solicitation{Job: job, N: 2})
	if err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct {
		by   wire.Caller
		left int
	}{{other, 2}, {gateway, 1}, {gateway, 1}} {
		_, err := p.releaseBids(t.Context(), step.by, wire.ReleaseRequest{Bids: []record.Ref{r.Bids[0].Ref(), {}}})
		if err != nil || len(p.slots.reserved) != step.left {
			t.Errorf("release %d: %d slots are kept, want %d: %v", i, len(p.slots.reserved), step.left, err)
		}
	}
}
