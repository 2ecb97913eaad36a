package ledgerview

import (
	"context"
	"strings"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// EscrowJobs is how many of an account's newest jobs commands search for open escrows. The ledger has no index of them.
const EscrowJobs = 5000

// Escrow returns the unspent budgets of the open ones among an account's newest jobs. It needs no gateway.
func Escrow(ctx context.Context, src Source, of record.NodeID, newest uint32) (sum record.Amount, _ error) {
	open, oldest := map[record.Ref]bool{}, uint64(0)
	jobs := wire.QueryRequest{Account: of, Kind: record.TypeJob, Whole: true, Reverse: true, Limit: newest}
	for row, err := range Pages(ctx, src, jobs) {
		if err != nil {
			return 0, err
		} else if row.Pays {
			open[row.Job], oldest = true, row.Index
		}
	}
	if len(open) == 0 {
		return 0, nil
	}
	if err := removeClosed(ctx, src, open, wire.QueryRequest{Account: of, Whole: true, From: oldest}); err != nil {
		return 0, err
	}
	for job := range open {
		b, err := src.BalanceAt(ctx, record.NodeID(job), 0)
		if err != nil {
			return 0, err
		}
		for _, a := range b.Accounts {
			if strings.HasPrefix(a.Account, account.Escrow.String()+":") {
				sum += a.Credit - a.Debit
			}
		}
	}
	return sum, nil
}

// removeClosed deletes the closed jobs from the set, so that Escrow need not request their balances. A job that
// finishes has no Close entry, because its last settlement closes it.
func removeClosed(ctx context.Context, src Source, jobs map[record.Ref]bool, q wire.QueryRequest) error {
	for _, q.Kind = range []record.EntryType{record.TypeClose, record.TypeSettle} {
		for row, err := range Pages(ctx, src, q) {
			if err != nil {
				return err
			} else if !jobs[row.Job] {
				continue
			}
			e, err := row.Open(q.Kind)
			if err != nil {
				return err
			}
			if settle := e.Value.Settle; settle == nil || settle.Last {
				delete(jobs, row.Job)
			}
		}
	}
	return nil
}
