package recompute

import (
	"context"
	"errors"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/envtest"
	"idlemesh/mesh/wire"
)

// A fullHost has no free slot, and records what it was asked.
type fullHost struct {
	Host
	asked, isOwed bool
	refusal       error
}

func (h *fullHost) WorkloadRules() *workload.Rules { return nil }
func (h *fullHost) NoteEvidenceSlot(refusal error) { h.refusal = refusal }

func (h *fullHost) HoldSlot(_ context.Context, _ wire.RecomputeRequest, isOwed bool) (context.Context, Slot, error) {
	h.asked, h.isOwed = true, isOwed
	return nil, Slot{}, wire.Refuse(wire.Unavailable, "every slot is in use")
}

func TestOnlyAPermittedRecomputationAsksForASlot(t *testing.T) {
	gateway := record.NodeID{1}
	for name, tc := range map[string]struct {
		caller                      record.NodeID
		own, reproduce, noRetention bool
		want                        wire.Code
	}{
		"a check of another provider":     {caller: gateway, want: wire.Unavailable},
		"a state of the node's own run":   {caller: gateway, own: true, reproduce: true, want: wire.Unavailable},
		"another gateway":                 {caller: record.NodeID{2}, want: wire.Denied},
		"a state of another provider":     {caller: gateway, reproduce: true, want: wire.Denied},
		"another's job without retention": {caller: gateway, noRetention: true, want: wire.Denied},
	} {
		silent := envtest.Peer(func(*wire.Mux, record.NodeID) {})
		e := envtest.New(t, func(c *env.Config) { c.Open, c.MeshFile.Keepers = silent, []record.Member{{}} })
		job := envtest.Signed(t, record.Job{Delegate: gateway, NoRetention: tc.noRetention})
		bidder, task := e.Key, wire.Recomputation{}
		if !tc.own {
			bidder = envtest.NewKey(t)
		}
		if tc.reproduce {
			task.Reproduce = new(wire.Reproduction)
		}
		bid, errBid := record.Sign(bidder, record.Bid{})
		plain, errTask := record.Encode(task)
		sealed, err := e.Sealer.Seal(plain, wire.SealRecomputation, e.Key.PublicKey())
		if err := errors.Join(errBid, errTask, err); err != nil {
			t.Fatal(err)
		}
		q := wire.RecomputeRequest{Job: job, Lease: envtest.Signed(t, record.Lease{Bid: bid, Job: job.Ref()}), Task: sealed}
		host := new(fullHost)
		_, err = New(e, host, nil, nil).recompute(t.Context(), wire.Caller{ID: tc.caller}, q)
		if !wire.Is(err, tc.want) || host.asked != (tc.want == wire.Unavailable) || host.isOwed {
			t.Errorf("%s: got %v, and the host has %+v", name, err, host)
		}
		if (host.refusal != nil) != (tc.own && tc.reproduce) {
			t.Errorf("%s: the host was told of the refusal %v", name, host.refusal)
		}
	}
}
