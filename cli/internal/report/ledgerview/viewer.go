package ledgerview

import (
	"context"
	"fmt"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A Viewer turns query results into their printed form. Unlike ViewRow, it also finds the amounts of grants and paid
// withdrawals, which only an earlier entry states. It is not safe for concurrent use.
type Viewer struct {
	src     Source
	amounts map[record.Ref]record.Amount // by the ID of an invitation or withdrawal
}

// NewViewer returns a Viewer for the rows of src.
func NewViewer(src Source) *Viewer {
	return &Viewer{src: src, amounts: map[record.Ref]record.Amount{}}
}

// View returns the printed form of a query result.
func (w *Viewer) View(ctx context.Context, r wire.Row) (EntryView, error) {
	v, err := ViewRow(r)
	switch {
	case err != nil:
	case v.invitation != nil:
		v.Amount, err = w.amount(ctx, record.TypeInvitation, record.Ref(*v.invitation), r.Index)
	case v.Paid != nil && *v.Paid:
		v.Amount, err = w.amount(ctx, record.TypeWithdraw, *v.Withdrawal, r.Index)
	}
	return v, err
}

// amount searches backwards from index for an invitation or withdrawal, and returns its amount.
func (w *Viewer) amount(
	ctx context.Context, kind record.EntryType, id record.Ref, index uint64,
) (record.Amount, error) {
	if amount, ok := w.amounts[id]; ok {
		return amount, nil
	}
	for row, err := range Pages(ctx, w.src, wire.QueryRequest{Kind: kind, Size: index, Reverse: true}) {
		if err != nil {
			return 0, err
		}
		e, err := row.Open(kind)
		if err != nil {
			return 0, err
		}
		switch b := e.Value; {
		case b.Invitation != nil:
			w.amounts[record.Ref(b.Invitation.Key.ID())] = b.Invitation.Credits
		case b.Withdraw != nil:
			w.amounts[b.Name(e.By())] = b.Withdraw.Amount
		}
		if amount, ok := w.amounts[id]; ok {
			return amount, nil
		}
	}
	return 0, wire.Refuse(wire.Unverified, fmt.Sprintf("entry %d refers to a missing %v entry", index, kind))
}
