package verifier

import (
	"context"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
)

// Order checks tasks at their tenant's expense, and reports progress until each has its verdict. A task whose check is
// pending anyway costs the tenant nothing. The checks go on if ctx is cancelled.
func (v *Service) Order(
	ctx context.Context, order record.Signed[record.CheckOrder], tasks []Task, report func(wire.CheckProgress) error,
) error {
	for _, t := range tasks {
		v.add(&pendingCase{Task: t, kind: kindCheck, recheck: true, order: &order})
	}
	for wait := 10 * time.Millisecond; ; wait = min(2*wait, time.Second) {
		p := wire.CheckProgress{Total: uint32(len(tasks))}
		v.mu.Lock()
		for _, t := range tasks {
			if v.queue.pending[caseKey{kindCheck, t.Receipt.Value.Lease}] == nil {
				p.Done++
			}
		}
		v.mu.Unlock()
		if err := report(p); err != nil || p.Done == p.Total {
			return err
		}
		if !delay.Sleep(ctx, wait) {
			return ctx.Err()
		}
	}
}

// checkKey returns the idempotency key of a check's entry. An ordered check may follow one that was skipped.
func checkKey(c record.Check) record.Ref {
	if c.Order != nil {
		return follower.Idem("check "+c.Order.Ref().String(), c.Lease)
	}
	return follower.Idem("check", c.Lease)
}

// unexamined returns the verdict of a check that could not load its task. A provider that has settled the lease by
// itself must show the evidence, which no gateway has seen, or else refund the tenant.
func (v *Service) unexamined(ctx context.Context, t Task, why error) check.Verdict {
	skipped := check.Verdict{Result: record.CheckSkipped, Why: why.Error(), Cause: check.NoData}
	if !t.Redeemed || v.data.IsErased(t.Job.Ref()) {
		return skipped
	}
	if body, m, _ := v.data.LoadResult(ctx, t.Job, t.Receipt); body.Module.Ref != (record.Ref{}) &&
		(m.Trace == nil || !v.data.Has(receipt.Outputs(m))) {
		return check.Verdict{Result: record.CheckSuspect, Why: why.Error()}
	}
	return skipped
}
