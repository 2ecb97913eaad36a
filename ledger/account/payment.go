package account

import (
	"math"

	"idlemesh/ledger/record"
)

// PaymentTerms describes how a running lease is paid for in instalments, using signed vouchers. The payer and the
// provider apply the same rules, so each can predict when the other will stop paying or working. A party that cheats
// gains at most the value of one payment interval.
type PaymentTerms struct {
	Rate     record.Amount // price per hour of reference-GPU work
	Reserve  record.Amount // upper limit for voucher amounts
	Interval record.Millis // time within which reported work must be paid
	// Credit is a grace period. The provider keeps working for this long after a payment is overdue, for example
	// while the payer is offline. Zero means no grace period.
	Credit record.Millis
}

// Pay returns a voucher for the cumulative work that a provider has reported. It returns false if the report shows no
// progress since the previous voucher, or exceeds maxWork, the most that the device could have done. The voucher's
// amount is capped at the amount reserved for the lease. Vouchers are issued only in response to reports, so payment
// stops when a run stops reporting.
func (p PaymentTerms) Pay(claimed, maxWork record.Work, last record.Voucher) (record.Voucher, bool) {
	amount := p.due(claimed)
	if claimed <= last.Work || claimed > maxWork || amount < last.Amount || last.N == math.MaxUint32 {
		return last, false
	}
	last.N, last.Amount, last.Work = last.N+1, amount, claimed
	return last, true
}

// accepts reports whether v is a valid successor to the previous voucher and pays in full for the work that it
// covers.
func (p PaymentTerms) accepts(v, last record.Voucher) bool {
	return v.Lease == last.Lease && v.Epoch == last.Epoch && v.N > last.N && v.Work >= last.Work &&
		v.Amount >= last.Amount && v.Amount >= p.due(v.Work) && v.Amount <= p.Reserve
}

// due returns the price of the given work, capped at the amount reserved for the lease.
func (p PaymentTerms) due(w record.Work) record.Amount { return min(Charge(p.Rate, w), p.Reserve) }

// Settlement returns the amount that ends a lease with the given receipt. The posted amount is that of the lease's
// highest voucher in the ledger.
func (p PaymentTerms) Settlement(level record.Level, r record.Receipt, posted record.Amount) (due record.Amount) {
	if r.Billed(level) {
		due = min(Price(level, p.Rate, r.Usage.Billable()), p.Reserve)
	}
	if r.End.Waives(level) {
		return due
	}
	return max(due, posted)
}

// PaysWithVoucherOfRun reports whether a settlement at the given level may pay with a voucher that names no receipt,
// because its provider has written it without a gateway.
func PaysWithVoucherOfRun(level record.Level, s record.Settle) bool {
	return s.Redeemed() && level >= record.LevelBilling
}

// An Action tells a provider whether to continue or pause a run.
type Action uint8

// Possible actions.
const (
	Continue Action = iota // keep running
	Unpaid                 // pause because a voucher is overdue
	Spent                  // pause because the reserve is used up, until it is topped up
)

// A PaymentState is the provider's record of the payments for one run. To start a run, use the zero value with
// Paid.Lease and Paid.Epoch set.
type PaymentState struct {
	Paid record.Voucher // the last accepted voucher
	owed []claim        // reported work that is not paid for yet, oldest first
}

// A claim is a run's cumulative work at a point in time.
type claim struct {
	at   record.Millis
	work record.Work
}

// minClaimInterval is the minimum time between recorded claims, in milliseconds. Work reported sooner is included in
// the next claim.
const minClaimInterval = 1000

// Claim records the total work that the run has done up to the given time.
func (t *PaymentState) Claim(now record.Millis, work record.Work) {
	last := claim{at: math.MinInt64, work: t.Paid.Work}
	if n := len(t.owed); n > 0 {
		last = t.owed[n-1]
	}
	if work > last.work && now-minClaimInterval >= last.at {
		t.owed = append(t.owed, claim{now, work})
	}
}

// Accept records a voucher. It returns false if the voucher is replayed, belongs to another lease or epoch, exceeds
// the reserve, or pays less than the charge for its work.
func (t *PaymentState) Accept(p PaymentTerms, v record.Voucher) bool {
	if !p.accepts(v, t.Paid) {
		return false
	}
	t.Paid = v
	for len(t.owed) > 0 && t.owed[0].work <= v.Work {
		t.owed = t.owed[1:]
	}
	return true
}

// Action returns whether a run with the given cumulative work should continue or pause.
func (t *PaymentState) Action(p PaymentTerms, now record.Millis, work record.Work) Action {
	switch {
	case p.Rate > 0 && Charge(p.Rate, work) >= p.Reserve:
		return Spent
	case len(t.owed) > 0 && now-t.owed[0].at > p.Interval+p.Credit:
		return Unpaid
	}
	return Continue
}
