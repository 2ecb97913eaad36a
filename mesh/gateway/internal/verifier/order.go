package verifier

import (
	"context"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/wire"
)

// Order checks tasks at their tenant's expense, and reports progress until each has its verdict or is postponed. A task
// whose check is pending anyway costs the tenant nothing. The checks go on if ctx is cancelled.
func (v *Service) Order(
	ctx context.Context, order record.Signed[record.CheckOrder], tasks []Task, report func(wire.CheckProgress) error,
) error {
	for _, t := range tasks {
		if t.Drawn { // Another of the job's gateways may have settled it.
			v.Check(t)
		} else {
			v.add(&pendingCase{Task: t, kind: kindCheck, recheck: true, order: &order})
		}
	}
	pauses := delay.Backoff(10*time.Millisecond, time.Second)
	for {
		p := wire.CheckProgress{Total: uint32(len(tasks))}
		v.mu.Lock()
		for _, t := range tasks {
			if c := v.queue.pending[caseKey{kindCheck, t.Receipt.Value.Lease}]; c == nil || c.postponed {
				p.Done++
			}
		}
		v.mu.Unlock()
		if err := report(p); err != nil || p.Done == p.Total {
			return err
		}
		if !delay.Sleep(ctx, pauses.NextBackOff()) {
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
