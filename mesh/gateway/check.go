package gateway

import (
	"context"
	"fmt"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/verifier"
	"idlemesh/mesh/wire"
)

// checkJob checks the receipts of a job that have no verdict, and streams the progress.
func (g *Gateway) checkJob(
	ctx context.Context, _ wire.Caller, q wire.CheckRequest, send func(wire.CheckProgress) error,
) error {
	j, err := g.findCurrent(ctx, q.Order.Value.Job)
	if err != nil {
		return err
	}
	tasks, price, expired := j.unchecked(g.env.Now())
	switch terms := j.signed.Value; {
	case q.Order.By() != j.signed.By() || q.Order.Value.Expires < g.env.Now():
		return wire.Refuse(wire.Denied, "check: the order has expired, or is not signed by the job's tenant")
	case !terms.HasGateway(g.env.ID):
		return wire.Refuse(wire.Invalid, "check: the job does not name this gateway")
	case terms.Check == record.Unchecked:
		return &wire.Error{Code: wire.Invalid, Text: "check: the job has opted out of checks, so it has no trace",
			Next: "submit it without --audit none, --secret and --no-retention"}
	case len(tasks) == 0 && expired, len(tasks) > 0 && g.storage.IsErased(j.ref):
		return wire.Refuse(wire.NotFound, "check: the job's results are no longer retained")
	}
	if price > 0 {
		b, err := g.env.Balance(ctx, j.signed.By())
		if err != nil {
			return err
		}
		if b.Free < price {
			return &wire.Error{Code: wire.Funds, Next: "meshctl account show",
				Text: fmt.Sprintf("check: checking the job costs up to %v credits, and you have %v", price, b.Free)}
		}
	}
	return g.verifier.Order(ctx, q.Order, tasks, send)
}

// unchecked returns the job's retained settlements that have no verdict, and the price of those that were not drawn. It
// also reports whether the retention of others has ended.
func (j *job) unchecked(now record.Millis) (tasks []verifier.Task, price record.Amount, expired bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, t := range j.plan.Tasks {
		for _, s := range t.Settlements() {
			switch {
			case s.Checked != 0 && s.Checked != record.CheckSkipped, s.Receipt.Value.Interim() && s.Paid == 0:
			case (s.At + j.signed.Value.Retention).WholeHour() < now:
				expired = true
			default:
				tasks = append(tasks, j.settledLocked(s))
				if !s.Drawn {
					price += s.Paid
				}
			}
		}
	}
	return tasks, price, expired
}
