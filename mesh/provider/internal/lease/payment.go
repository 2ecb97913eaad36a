package lease

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// RedeemAfter is how long a gateway that has stopped a run gets to settle it, in ms. The tenant may cut the lease after
// twice that time.
const RedeemAfter = account.CancelGrace / 2

// A Payment is the state of a run's incremental payment. Lease.Payment returns a copy.
type Payment struct {
	Claims  account.PaymentState
	Voucher record.Signed[record.Voucher] // the last one accepted
	Reserve record.Amount                 // credits set aside for the lease, including top-ups.
	// Short is set when a voucher is for more than the credits known to be set aside for the lease. The ledger
	// may then have a top-up that this node has not seen yet.
	Short   bool
	Work    record.Work // work or rent so far, whichever is greater
	Renting bool        // the rent exceeds the work
	Action  account.Action
	Since   record.Millis // when Action last changed
	// Stopped is when the tenant cancelled the run, or zero. The tenant may then cut the lease itself.
	Stopped record.Millis
	Receipt *record.Receipt // set once the run has ended and its outputs are stored on this node

	cancelSeen record.Millis // see NoteCancellation
}

const (
	paymentDeadline = 5_000 // paymentDeadline is how long a connected gateway may take to pay, in ms.
	// maxCreditTime is how long a run may continue unpaid while its gateway is disconnected, in ms.
	maxCreditTime = 15 * 60_000
	maxStall      = 10 * 60_000 // maxStall is how long a run may stay paused before it is ended, in ms.
	// maxUnpaidRent replaces maxStall for a run whose rent has used up its credits. It leaves time for the gateway's
	// top-up, but does not let a tiny budget hold a slot for long.
	maxUnpaidRent = 30_000
	maxVouchers   = 4096 // maximum vouchers per request
)

func newPayment(l record.Signed[record.Lease]) Payment {
	return Payment{
		Reserve: l.Value.Reserve, Claims: account.PaymentState{
			Paid: record.Voucher{Lease: l.Ref(), Epoch: l.Value.Epoch},
		},
	}
}

// termsLocked returns the lease's current payment terms.
func (l *Lease) termsLocked() account.PaymentTerms {
	p := account.PaymentTerms{Rate: l.Signed.Value.Rate, Reserve: l.payment.Reserve, Interval: paymentDeadline}
	if len(l.feed.subscribers) == 0 {
		p.Credit = maxCreditTime
	}
	return p
}

// Meter records a run's work or rent so far, whichever is greater, and reports whether the run may continue.
func (l *Lease) Meter(now record.Millis, work record.Work, isRent bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.meterLocked(now, work, isRent)
}

// MeterSince records the work or rent so far of a run that may span several signed leases, and reports whether the run
// may continue. It calls since with what the run had used when the current lease began, and since returns the usage
// after that. The function since must not block.
func (l *Lease) MeterSince(now record.Millis, since func(billed sandbox.Usage) record.Usage) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	used := since(l.chain.billed)
	return l.meterLocked(now, used.Billable(), used.PaysRent())
}

// meterLocked records the work so far, and reports whether payment allows the run to continue. It cancels a run that
// has been paused for too long, because its gateway does not pay or its credits are used up.
func (l *Lease) meterLocked(now record.Millis, work record.Work, isRent bool) bool {
	t := &l.payment
	t.Work, t.Renting = work, isRent
	t.Claims.Claim(now, work)
	if is := t.Claims.Action(l.termsLocked(), now, work); is != t.Action {
		t.Action, t.Since = is, now
	}
	patience := record.Millis(maxStall)
	if t.Renting && t.Action == account.Spent && len(l.feed.subscribers) > 0 {
		patience = maxUnpaidRent
	}
	if t.Action != account.Continue && now-t.Since > patience {
		why := ErrUnpaidWork
		if t.Action == account.Spent {
			why = ErrSpent
		}
		l.Cancel(why)
	}
	return t.Action == account.Continue
}

// Payment returns the state of the lease's payment.
func (l *Lease) Payment() Payment {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.payment
}

// NoteCancellation records that the ledger has a cancellation of the job, and returns when that was first seen.
func (l *Lease) NoteCancellation(now record.Millis) record.Millis {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.payment.cancelSeen = cmp.Or(l.payment.cancelSeen, now)
	return l.payment.cancelSeen
}

// RaiseReserve records the credits that the ledger proves to be set aside for a signed lease.
func (l *Lease) RaiseReserve(signed record.Ref, sum record.Amount) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if signed != l.chain.current.Ref() {
		return
	}
	l.payment.Short = l.payment.Short && sum <= l.payment.Reserve
	l.payment.Reserve = max(l.payment.Reserve, sum)
}

// handleVouchers accepts a batch of vouchers for running leases.
func (s *Server) handleVouchers(_ context.Context, _ wire.Caller, q wire.PayRequest) (wire.Ack, error) {
	if len(q.Vouchers) > maxVouchers {
		return wire.Ack{}, wire.Refuse(wire.Invalid,
			fmt.Sprintf("pay: the request has %d vouchers, the limit is %d", len(q.Vouchers), maxVouchers))
	}
	var refused error
	vouchers, errs := record.OpenVouchers(q.Vouchers)
	for i, v := range vouchers {
		err := errs[i]
		if err == nil {
			err = s.accept(v)
		}
		if err != nil && refused == nil {
			refused = wire.Refuse(wire.Invalid, "pay: "+err.Error())
		}
	}
	return wire.Ack{}, refused
}

// accept checks a voucher's signer and that it follows the previous voucher, and records it as the lease's latest.
func (s *Server) accept(v record.Signed[record.Voucher]) error {
	l := s.leases.Find(v.Value.Lease)
	if l == nil {
		return errors.New("voucher for an unknown lease")
	}
	if by := v.By(); !l.IsParty(by) {
		return errors.New("the voucher is signed by neither the tenant nor the tenant's gateway")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	t := &l.payment
	t.Short = t.Short || v.Value.Amount > t.Reserve
	if !t.Claims.Accept(l.termsLocked(), v.Value) {
		return fmt.Errorf("voucher %d (%v credits for %v ms of work) cannot follow voucher %d (%v credits for %v ms)",
			v.Value.N, v.Value.Amount, v.Value.Work, t.Claims.Paid.N, t.Claims.Paid.Amount, t.Claims.Paid.Work)
	}
	t.Voucher = v
	return nil
}
