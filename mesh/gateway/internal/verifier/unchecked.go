package verifier

import (
	"context"
	"maps"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/verify"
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
	if !t.Job.Value.HasEvidence() || t.Lease.Value.Bid.By() == v.env.ID {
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
		v.conclude(ctx, t, entry, check.Verdict{
			Result: record.CheckUnproven, Why: "the lease has delivered responses, but has no receipt",
		})
	})
}

// A lapse is a result for which a provider has not supplied the evidence.
type lapse struct {
	at     record.Millis
	tenant record.NodeID
}

// noteLapse suspends a provider that has again not supplied evidence. A lease that began before the earlier lapse does
// not count, since one outage can affect many. Neither does another unbilled lease of the same tenant, since a module
// may be able to crash its worker.
func (v *Service) noteLapse(t Task) {
	bid, now := t.Lease.Value.Bid, v.env.Now()
	billed := t.Receipt.Value.Usage.Billable() > 0
	v.mu.Lock()
	earlier, known := v.lapses[bid.By()]
	recurs := known && bid.Value.Expires > earlier.at && (billed || earlier.tenant != t.Job.By())
	if !known || recurs {
		v.lapses[bid.By()] = lapse{now, t.Job.By()}
	}
	v.mu.Unlock()
	if !recurs {
		return
	}
	period := record.Millis(suspectPeriod)
	if billed && t.Job.Value.HasEvidence() {
		period = verify.WithholdingSuspension
	}
	v.env.Log.Warn("provider suspended", "node", bid.By().Short(), "why", "it has again not supplied evidence")
	v.providers.Suspend(bid.By(), now+period)
}
