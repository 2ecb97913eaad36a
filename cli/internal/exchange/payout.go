package exchange

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// A Queue remembers how far PayOut has got. It only saves work, and its zero value starts from the beginning.
type Queue struct {
	from    uint64 // ledger index of the oldest pending withdrawal
	waiting map[record.Ref]backoff
}

// A backoff spaces out the calls to the provider about one withdrawal.
type backoff struct {
	delay time.Duration
	until time.Time
}

// PayOut pays the pending withdrawals that are approved or need no approval.
func (x *Exchange) PayOut(ctx context.Context, q *Queue) (failed error) {
	all, err := x.Ledger.Withdrawals(ctx, q.from)
	if err != nil {
		return err
	}
	waiting := map[record.Ref]backoff{}
	for _, w := range all {
		b := q.waiting[w.ID]
		if !w.Ended && !x.Now().Before(b.until) && (w.Payout != nil || w.Purchased == w.Amount) {
			if w.Ended, err = x.pay(ctx, w); err != nil {
				failed = errors.Join(failed, fmt.Errorf("withdrawal %.12s: %w", w.ID, err))
			}
			b.delay = min(max(2*b.delay, payoutEvery), maxRetryDelay)
			b.until = x.Now().Add(b.delay)
		}
		if !w.Ended {
			waiting[w.ID] = b
		} else if len(waiting) == 0 {
			q.from = w.Index + 1
		}
	}
	q.waiting = waiting
	return failed
}

// pay takes a withdrawal through its three steps: approval in the ledger, the transfer, and its confirmation. The
// approval comes first, because it keeps the operator from paying or cancelling the withdrawal by hand.
func (x *Exchange) pay(ctx context.Context, w client.Withdrawal) (paid bool, _ error) {
	to := record.NodeID(w.From.Owner)
	if ready, err := x.Provider.CanReceive(ctx, to); err != nil || !ready && w.Payout == nil {
		return false, err
	} else if !ready {
		return false, errors.New("its owner has yet to give payout details, with meshctl account payout")
	}
	if w.Payout == nil {
		if ok, err := x.mayApprove(ctx, w); err != nil || !ok {
			return false, err
		}
		p, err := Approve(ctx, x.Ledger, w)
		w.Payout = &p
		if err != nil {
			return false, err
		}
	}
	amount := Money{w.Payout.Currency, w.Payout.Amount}
	reference, err := x.Provider.Pay(ctx, w.ID, to, amount)
	if err == nil {
		err = write(ctx, x.Ledger, w.ID.String(), record.Entry{Kind: record.TypeConfirm,
			Confirm: &record.Confirm{Withdrawal: w.ID, Paid: true, External: reference, Approved: true}})
	}
	if err == nil {
		x.Log.Info("paid", "account", to.Short(), "amount", amount.String(), "transfer", reference)
	}
	return err == nil, err
}

// mayApprove reports whether a withdrawal of purchased credits can be paid without asking the operator.
func (x *Exchange) mayApprove(ctx context.Context, w client.Withdrawal) (bool, error) {
	terms, errTerms := x.Ledger.ExchangeTerms(ctx)
	debt, errDebt := x.Ledger.Debt(ctx, record.NodeID(w.From.Owner))
	if err := errors.Join(errTerms, errDebt); err != nil {
		return false, err
	}
	total := Worth(terms, w.Amount).Minor
	if total == 0 {
		return false, nil
	}
	q := wire.QueryRequest{Kind: record.TypePayout, Since: record.At(x.Now().Add(-24 * time.Hour))}
	for e, err := range x.Ledger.Entries(ctx, q) {
		if err != nil {
			return false, err
		}
		total += e.Value.Payout.Amount
	}
	ok := debt == 0 && total <= Worth(terms, x.DailyLimit).Minor
	if !ok {
		x.Log.Warn("a withdrawal exceeds the daily limit, or its account has a debt", "debt", debt,
			"next", fmt.Sprintf("meshctl exchange approve %.12s", w.ID))
	}
	return ok, nil
}

// Approve hands a withdrawal to the exchange at the current price.
func Approve(ctx context.Context, l Ledger, w client.Withdrawal) (p record.Payout, _ error) {
	terms, err := l.ExchangeTerms(ctx)
	if err != nil {
		return p, err
	}
	if terms.URL == "" {
		return p, &wire.Error{Code: wire.Invalid, Text: "no payment provider is connected, so pay the withdrawal yourself",
			Next: fmt.Sprintf("meshctl account confirm %.12s --external REF", w.ID)}
	}
	worth := Worth(terms, w.Amount)
	if worth.Minor == 0 {
		return p, &wire.Error{Code: wire.Invalid, Next: fmt.Sprintf("meshctl account confirm %.12s --cancel", w.ID),
			Text: "the withdrawal is worth less than " + Money{terms.Currency, 1}.String()}
	}
	p = record.Payout{Withdrawal: w.ID, Currency: worth.Currency, Amount: worth.Minor}
	return p, write(ctx, l, w.ID.String(), record.Entry{Kind: record.TypePayout, Payout: &p})
}

// Confirmation returns the entry with which an operator ends a withdrawal by hand.
func Confirmation(c record.Confirm) record.Entry {
	return record.Entry{
		Kind: record.TypeConfirm, Idem: sha256.Sum256(append([]byte("confirm"), c.Withdrawal[:]...)), Confirm: &c,
	}
}

// WorthOf returns what a withdrawal pays, or nil if credits have no price.
func WorthOf(w client.Withdrawal, t record.ExchangeTerms) *Money {
	switch {
	case w.Payout != nil:
		return &Money{w.Payout.Currency, w.Payout.Amount}
	case t.Price > 0:
		return new(Worth(t, w.Amount))
	}
	return nil
}

// Status says in a few words what a withdrawal waits for.
func Status(w client.Withdrawal, t record.ExchangeTerms) string {
	switch {
	case w.Ended:
		return "ended"
	case w.Payout != nil:
		return "approved"
	case t.URL == "":
		return "pay by hand"
	case w.Purchased < w.Amount:
		return "needs approval"
	}
	return "queued"
}
