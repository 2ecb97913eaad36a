package ledgercmd

import (
	"context"

	"idlemesh/cli/jobspec"
	"idlemesh/cli/term"
	"idlemesh/ledger"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// Search returns up to q.Limit of the newest entries below q.Size that match the filters of `ledger query`. value
// returns the value of each filter flag.
func Search(ctx context.Context, cl *client.Client, q wire.QueryRequest, value func(flag string) string) (found []EntryView, _ error) {
	q.Reverse = true
	for _, f := range filters {
		if s := value(f.name); s != "" && f.name != "limit" {
			if err := f.set(&q, s); err != nil {
				return nil, term.Usage("", "%s: %v", f.name, err)
			}
		}
	}
	if s := value("job"); s != "" {
		prefix, err := jobspec.JobPrefix(s)
		if err != nil {
			return nil, err
		}
		if q.Job, err = record.ParseRef(prefix); err != nil { // A prefix may match any tenant's job.
			q.Job, err = jobspec.FindJobIn(pages(ctx, cl, wire.QueryRequest{Kind: record.TypeJob}), prefix)
		}
		if err != nil {
			return nil, err
		}
	}
	for row, err := range pages(ctx, cl, q) {
		if err != nil {
			return nil, err
		}
		v, err := viewRow(row)
		if err != nil {
			return nil, err
		}
		found = append(found, v)
	}
	return found, nil
}

// Totals verifies the whole ledger as `ledger verify` does, and returns the total balance of each kind of account.
func Totals(ctx context.Context, cl *client.Client, progress func(done, total uint64)) (sums map[account.Kind]int64, entries uint64, err error) {
	err = replayLog(ctx, cl, cl.Mesh(), progress, func(l *ledger.Ledger) (err error) {
		entries = l.Bare().Size
		sums, err = l.Totals()
		return err
	})
	return sums, entries, err
}
