package wire

import (
	"context"
	"crypto/sha256"
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// An OpenDraw is a lease that was drawn for a check, and has no verdict.
type OpenDraw struct {
	account.Draw
	Job, Lease record.Ref
	Shard      uint32
	Provider   record.NodeID
}

// DefaultVerdict returns the entry with which anyone can end the draw once it is abandoned.
func (d OpenDraw) DefaultVerdict() record.Entry {
	result := d.DefaultResult()
	return record.Entry{
		Kind: record.TypeCheck, Idem: sha256.Sum256(append([]byte("default "+result.String()), d.Lease[:]...)),
		Check: &record.Check{Job: d.Job, Lease: d.Lease, Provider: d.Provider, Result: result},
	}
}

// OpenDrawsAmong returns the open draws of some settled receipts, in the same order.
func OpenDrawsAmong(
	ctx context.Context, k *Keepers, receipts []record.Signed[record.Receipt],
) (open []OpenDraw, _ error) {
	for page := range slices.Chunk(receipts, MaxFacts) {
		q := FactsRequest{Kind: account.FactDraw}
		for _, r := range page {
			q.Of = append(q.Of, r.Value.Lease)
		}
		draws, err := ReadFacts[account.Draw](ctx, k, q)
		if err != nil {
			return nil, err
		}
		for i, d := range draws {
			if d.IsOpen() {
				r := page[i]
				open = append(open, OpenDraw{d, r.Value.Job, r.Value.Lease, r.Value.Shard, r.By()})
			}
		}
	}
	return open, nil
}

// settlementsPerPage is how many settlements OpenDrawsOf reads before it looks whether it has found all draws.
const settlementsPerPage = 256

// OpenDrawsOf returns the open draws of a provider, oldest first, or only the undelivered ones. It takes one request if
// there are none, and otherwise reads the provider's settlements back to the oldest of them.
func OpenDrawsOf(
	ctx context.Context, k *Keepers, provider record.NodeID, onlyUndelivered bool,
) (all []OpenDraw, _ error) {
	q := QueryRequest{Node: provider, Kind: record.TypeSettle, Reverse: true, Limit: settlementsPerPage}
	for {
		// The count is read again for each page. Otherwise, if a draw ended meanwhile, the loop would search the whole
		// log for it.
		count, err := countOpenDraws(ctx, k, provider, onlyUndelivered)
		if err != nil || len(all) >= count {
			return all, err
		}
		page, oldest, err := openDrawsIn(ctx, k, q)
		if err != nil || oldest == 0 {
			return all, err
		}
		slices.Reverse(page)
		all = append(slices.DeleteFunc(page, func(d OpenDraw) bool { return onlyUndelivered && d.Delivered }), all...)
		q.Size = oldest
	}
}

// countOpenDraws returns how many of a provider's leases await evidence or a verdict, or only evidence if
// onlyUndelivered is set.
func countOpenDraws(ctx context.Context, k *Keepers, provider record.NodeID, onlyUndelivered bool) (int, error) {
	totals, err := ReadFacts[account.OpenDraws](ctx, k,
		FactsRequest{Kind: account.FactDraws, Of: []record.Ref{record.Ref(provider)}, Accounts: true})
	switch {
	case err != nil:
		return 0, err
	case onlyUndelivered:
		return int(totals[0].Undelivered.Count), nil
	}
	return int(totals[0].Sum().Count), nil
}

// openDrawsIn returns the open draws among the settlements that a query selects. It also returns the ledger index of
// the last settlement, or zero if there is none.
func openDrawsIn(ctx context.Context, k *Keepers, q QueryRequest) (_ []OpenDraw, last uint64, _ error) {
	var drawn []record.Signed[record.Receipt]
	for e, err := range OpenRows(q, AskStream(ctx, k, Query, q)) {
		if err != nil {
			return nil, 0, err
		}
		last = e.Index
		if e.Value.Settle.Drawn {
			drawn = append(drawn, e.Value.Settle.Receipt)
		}
	}
	open, err := OpenDrawsAmong(ctx, k, drawn)
	return open, last, err
}
