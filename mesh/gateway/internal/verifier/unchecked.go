package verifier

import (
	"context"
	"maps"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
)

// This file handles the results that no recomputation has judged.

// countUnchecked counts a result for the UncheckedResults RPC.
func (v *Service) countUnchecked(cause check.Cause) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.unchecked[string(cause)]++
}

func (v *Service) listUnchecked(context.Context, wire.Caller, wire.Ack) (wire.UncheckedReply, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return wire.UncheckedReply{ByCause: maps.Clone(v.unchecked)}, nil
}

// reportDelay is how long a lease's end is given to reach the tenant, and the tenant's last report to reach the
// gateway.
const reportDelay = 5 * time.Second

// Unbilled is called for a lease that has ended without a bill, and so cannot be drawn. If it has delivered responses,
// it is checked nonetheless. The task's Receipt is zero if the lease has none.
func (v *Service) Unbilled(t Task) {
	// The caller of a durable service repeats such calls, and compares the replies.
	if !t.Job.Value.HasEvidence() || t.Job.Value.IsDurable() || t.Lease.Value.Bid.By() == v.env.ID {
		return
	}
	v.env.Work.Go(func(ctx context.Context) {
		lease, provider := t.Lease.Ref(), t.Lease.Value.Bid.By()
		if !delay.Sleep(ctx, reportDelay) || len(v.deliveredHeads(t.Job.Ref(), lease, provider)) == 0 {
			return
		}
		if t.Receipt.Value.Lease == lease {
			v.add(&pendingCase{Task: t, kind: kindCheck, recheck: true})
			return
		}
		entry := record.Check{Job: t.Job.Ref(), Lease: lease, Provider: provider, Recheck: true}
		v.conclude(ctx, &pendingCase{Task: t}, entry, check.Verdict{
			Result: record.CheckUnproven, Why: "the lease has delivered responses, but has no receipt",
		})
	})
}
