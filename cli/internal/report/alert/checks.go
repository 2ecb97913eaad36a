package alert

import (
	"context"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// checkFindings raises an alert for each rejected result of the account's jobs or of the node.
func (w *Watcher) checkFindings(ctx context.Context, m Mesh) error {
	for i, q := range []wire.QueryRequest{{Account: w.Account}, {Node: w.Node}} {
		q.Kind, q.Whole, q.Since, q.From = record.TypeCheck, true, w.State.Began, w.State.NextChecks[i]
		err := forEachEntry(ctx, m, q, func(row wire.Row, e record.Entry) {
			c := e.Check
			refund, _ := moved(row, account.Tenant)
			w.State.NextChecks[i] = row.Index + 1
			switch {
			case c == nil || !c.Result.Rejects():
			case i == 1 && c.Provider == w.Node && c.Result == record.CheckUnproven:
				w.raise(CheckFailed, w.Node, row.Time,
					"node %s did not supply the evidence for a result, in ledger entry %d · meshctl node status",
					w.Node.Short(), row.Index)
			case i == 0 && row.Pays:
				w.raise(CheckFailed, c.Job, row.Time,
					"a result of job %s was rejected%s · meshctl job get %[1]s",
					c.Job.JobID(), w.priced("; %s cr refunded", humanize.Credits(refund)))
			case i == 1 && c.Provider == w.Node && c.Result.Refunds():
				w.raise(CheckFailed, w.Node, row.Time,
					"a result of node %s was rejected in ledger entry %d · meshctl doctor",
					w.Node.Short(), row.Index)
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}
