// Package exchange sells credits for money and pays out withdrawals, through a payment provider.
//
// The exchange keeps no record of money itself. It reads what has happened from the provider and the ledger, and writes
// what is missing under a key that names the payment or the withdrawal. Any step can therefore be repeated, and a crash
// or a second process pays nothing twice. An Exchange is safe for concurrent use.
package exchange

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"net/http"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// A Provider moves real money.
type Provider interface {
	// Checkout returns the address of a page on which a buyer pays for an order.
	Checkout(ctx context.Context, o Order) (url string, err error)
	// Notification authenticates a webhook, and returns the payment that it concerns, or "" for none.
	Notification(header http.Header, body []byte) (payment string, err error)
	// Payment returns the current state of a payment. That of another shop is never Paid.
	Payment(ctx context.Context, id string) (Payment, error)
	// Changed lists at least the payments whose state has changed since the given time, as far as the provider
	// remembers.
	Changed(ctx context.Context, since time.Time) iter.Seq2[string, error]

	// CanReceive reports whether an account's owner has told the provider where to send money.
	CanReceive(ctx context.Context, account record.NodeID) (bool, error)
	// Onboard returns the address of a page on which the owner does that. The contact may be zero.
	Onboard(ctx context.Context, account record.NodeID, c Contact) (url string, err error)
	// Pay sends money for a withdrawal, unless it already has, and returns the reference of that one transfer.
	Pay(ctx context.Context, withdrawal record.Ref, to record.NodeID, amount Money) (reference string, err error)
}

// An Order is a purchase of credits.
type Order struct {
	Account record.NodeID
	Credits record.Amount
	Cost    Money
}

// A Payment is the state of an order. Its facts are never withdrawn: more are only added.
type Payment struct {
	Order
	Paid      bool
	Test      bool // it was made in the provider's test mode, so no money has moved
	Reversals []Reversal
}

// A Reversal is a refund or a dispute that has taken money back from the operator.
type Reversal struct {
	ID     string
	Minor  uint64 // in the order's currency
	Undone bool   // the refund has failed or the dispute was won, so the operator has the money again
}

// A Ledger is the part of a client.Client that the exchange uses. Its key must be the mint.
type Ledger interface {
	Append(context.Context, record.Entry) (uint64, error)
	ExchangeTerms(context.Context) (record.ExchangeTerms, error)
	Withdrawals(ctx context.Context, from uint64) ([]client.Withdrawal, error)
	Entries(context.Context, wire.QueryRequest) iter.Seq2[wire.OpenRow, error]
	Debt(context.Context, record.NodeID) (record.Amount, error)
	CheckAdmitted(context.Context, record.NodeID) error
	ActiveAccount(ctx context.Context, key record.NodeID) (record.NodeID, error)
}

// An Exchange connects a ledger to a provider. All fields are required.
type Exchange struct {
	Mesh     record.Ref
	Ledger   Ledger
	Provider Provider
	// MaxOrder is the most credits in one purchase. It must not exceed the mint's daily cap.
	MaxOrder record.Amount
	// DailyLimit is the worth of the payouts in 24 hours above which each further one needs the operator's approval.
	DailyLimit record.Amount
	Now        func() time.Time
	Log        *slog.Logger
}

// write appends an entry under an idempotency key that is derived from its type and the given reference.
func write(ctx context.Context, l Ledger, reference string, e record.Entry) error {
	e.Idem = sha256.Sum256([]byte("exchange " + e.Kind.String() + " " + reference))
	_, err := l.Append(ctx, e)
	return err
}

// Reconcile brings the ledger up to date with one payment. A webhook only says which payment to look at, so the order
// and the number of webhooks do not matter.
func (x *Exchange) Reconcile(ctx context.Context, id string) error {
	p, err := x.Provider.Payment(ctx, id)
	if err != nil || !p.Paid {
		return err
	}
	err = x.deposit(ctx, record.Deposit{To: p.Account, Amount: p.Credits, External: id, Purchased: !p.Test})
	if err != nil {
		return fmt.Errorf("payment %s: %w", id, err)
	}
	var failed error
	for _, r := range p.Reversals {
		if err := x.reverse(ctx, id, p.Order, r); err != nil {
			failed = errors.Join(failed, fmt.Errorf("reversal %s of payment %s: %w", r.ID, id, err))
		}
	}
	return failed
}

func (x *Exchange) deposit(ctx context.Context, d record.Deposit) error {
	err := write(ctx, x.Ledger, d.External, record.Entry{Kind: record.TypeDeposit, Deposit: &d})
	if wire.Has(err, wire.AlreadyDone) { // The operator has credited the payment by hand.
		return nil
	}
	return err
}

// reverse charges back the credits of a payment that was reversed, and deposits them again if the reversal was later
// undone. If the chargeback needs the keepers' approval, reverse fails until they have given it.
func (x *Exchange) reverse(ctx context.Context, payment string, o Order, r Reversal) error {
	credits := record.Amount(mulDiv(uint64(o.Credits), min(r.Minor, o.Cost.Minor), o.Cost.Minor, false))
	if credits == 0 {
		return nil
	}
	back := record.Chargeback{From: o.Account, Amount: credits, External: r.ID, Purchase: payment}
	// The idempotency key includes the purchase, because an earlier release may have recorded the reversal without it.
	err := write(ctx, x.Ledger, r.ID+back.Purchase, record.Entry{Kind: record.TypeChargeback, Chargeback: &back})
	switch {
	case wire.Has(err, wire.NoPurchase) && r.Undone:
		return nil
	case wire.Has(err, wire.NoPurchase):
		return fmt.Errorf("%w: meshctl exchange chargeback %s %v --external %s --approve", err, o.Account, credits, r.ID)
	case err != nil && !wire.Has(err, wire.AlreadyDone):
		return err
	case r.Undone: // The chargeback may have taken granted credits, so returning purchased ones could create some.
		return x.deposit(ctx, record.Deposit{To: o.Account, Amount: credits, External: r.ID + ":undone"})
	}
	return nil
}

// CatchUp reconciles the payments that have changed since the given time, in case their webhooks were lost.
func (x *Exchange) CatchUp(ctx context.Context, since time.Time) (failed error) {
	done := map[string]bool{}
	for id, err := range x.Provider.Changed(ctx, since) {
		if err != nil {
			return errors.Join(failed, err)
		}
		if !done[id] {
			done[id], failed = true, errors.Join(failed, x.Reconcile(ctx, id))
		}
	}
	return failed
}

const (
	payoutEvery  = 5 * time.Second
	catchUpEvery = time.Hour
	// maxRetryDelay limits how long a failing or blocked withdrawal waits for its next attempt.
	maxRetryDelay = 5 * time.Minute
)

// Run pays withdrawals and looks for lost webhooks until ctx is cancelled.
func (x *Exchange) Run(ctx context.Context) {
	var (
		queue          Queue
		caughtUp, next time.Time
	)
	tick := time.NewTicker(payoutEvery)
	defer tick.Stop()
	for {
		if now := x.Now(); now.After(next) {
			if err := x.CatchUp(ctx, caughtUp); err == nil {
				caughtUp = now.Add(-catchUpEvery) // The overlap allows for the provider's clock.
			} else if ctx.Err() == nil {
				x.Log.Warn("cannot record every payment; trying again in an hour", "err", err)
			}
			next = now.Add(catchUpEvery)
		}
		if err := x.PayOut(ctx, &queue); err != nil && ctx.Err() == nil {
			x.Log.Warn("cannot pay every withdrawal; trying again", "err", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}
