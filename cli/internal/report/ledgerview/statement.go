package ledgerview

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"idlemesh/ledger/account"
	"idlemesh/ledger/books"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// StatementOf collects every entry that changed a party's accounts up to the end of the period, and reconciles the
// totals with the ledger's balances at that time.
func StatementOf(
	ctx context.Context, src Source, party record.NodeID, since, until record.Millis,
) (*books.Statement, error) {
	current, err := src.BalanceAt(ctx, party, 0)
	if err != nil {
		return nil, err
	}
	party = current.Account // The party may be given by one of its keys.
	s := books.NewStatement(party, since, until)
	size, err := heightAt(ctx, src, until)
	if err != nil || size == 0 {
		return s, errors.Join(err, s.Close(nil))
	}
	for row, err := range Pages(ctx, src, wire.QueryRequest{Account: party, Whole: true, Size: size}) {
		if err != nil {
			return nil, err
		}
		e, err := booksEntry(party, row)
		if err == nil {
			err = s.Add(e)
		}
		if err != nil {
			return nil, wire.Refuse(wire.Unverified, err.Error())
		}
	}
	b, err := src.BalanceAt(ctx, party, size)
	if err != nil {
		return nil, err
	}
	var held []books.Move
	for _, a := range b.Accounts {
		id, err := booksAccount(party, a.Account)
		if err != nil {
			return nil, err
		}
		held = append(held, books.Move{Account: id, Debit: a.Debit, Credit: a.Credit})
	}
	if err := s.Close(held); err != nil {
		return nil, wire.Refuse(wire.Unverified, err.Error())
	}
	return s, nil
}

// heightAt returns the number of entries that the ledger had at time t.
func heightAt(ctx context.Context, src Source, t record.Millis) (uint64, error) {
	head, err := src.Head(ctx)
	if err != nil {
		return 0, err
	}
	for row, err := range src.Query(ctx, wire.QueryRequest{Since: t, Limit: 1}) {
		return min(row.Index, head.Size), err
	}
	return head.Size, nil
}

// booksEntry converts a ledger row to an entry of a party's books, with each balance change under its account there.
func booksEntry(party record.NodeID, r wire.Row) (books.Entry, error) {
	e, err := r.Open(0)
	if err != nil {
		return books.Entry{}, err
	}
	b := books.Entry{Index: r.Index, Time: r.Time, Kind: e.Value.Kind.String(), Job: r.Job, Pays: r.Pays}
	for _, m := range r.Moves {
		id, err := booksAccount(party, m.Account)
		if err != nil {
			return b, fmt.Errorf("entry %d: %w", r.Index, err)
		}
		b.Moves = append(b.Moves, books.Move{Account: id, Debit: m.Debit, Credit: m.Credit})
	}
	return b, nil
}

// booksAccount parses an account in a keeper's reply about a party. Such a reply has no accounts of other parties, but
// it names the party by its key before it registered and by its account ID afterwards. The books use one ID for both.
func booksAccount(party record.NodeID, s string) (account.ID, error) {
	id, err := ParseAccount(s)
	if id.Kind != account.Escrow && id.Owner != (record.NodeID{}) {
		id.Owner = party
	}
	return id, err
}

// ParseAccount parses the kind:owner form that account.ID prints.
func ParseAccount(s string) (id account.ID, err error) {
	kind, owner, owned := strings.Cut(s, ":")
	if id.Kind, err = account.ParseKind(kind); err != nil || !owned {
		return id, err
	}
	r, err := record.ParseRef(owner)
	id.Owner = r
	return id, err
}
