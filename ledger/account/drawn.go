package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

// A settlement reveals that its task will be checked. The rules in this file keep the provider from taking the payout
// or its collateral away before the verdict arrives.

// awaitedChecks counts an account's drawn leases that have no check yet. Only today's and yesterday's count, so a
// gateway that never writes a check locks the collateral for at most two days.
type awaitedChecks struct {
	Day    uint32    `cbor:"1,keyasint"`
	Counts [2]uint32 `cbor:"2,keyasint"` // leases drawn on Day, and on the day before
}

func awaitedChecksOf(t entryContext, of record.NodeID) (w awaitedChecks, err error) {
	err = t.Fact(Name{FactAwaitedChecks, of}, &w)
	switch today := Day(t.now); today {
	case w.Day:
	case w.Day + 1:
		w = awaitedChecks{today, [2]uint32{1: w.Counts[0]}}
	default:
		w = awaitedChecks{Day: today}
	}
	return w, err
}

// awaitCheck marks the lease that an entry settles as drawn. It returns how much of the given earnings is held back
// until the check.
func (f *Effects) awaitCheck(t entryContext, earned record.Amount) (record.Amount, error) {
	l := f.LeaseAfter
	l.DrawnOn = Day(t.now)
	if t.Mesh().Params.Newcomers.Held > 0 {
		l.Withheld = earned
	}
	w, err := awaitedChecksOf(t, l.account())
	w.Counts[0]++
	f.setFact(FactAwaitedChecks, l.account(), w)
	return l.Withheld, err
}

// endAwaitedCheck unlocks the collateral of a checked lease, and pays out what was withheld unless the result is
// refunded. After a late check, that amount vests like other holdback.
func (f *Effects) endAwaitedCheck(t entryContext, l Lease) error {
	age := Day(t.now) - l.DrawnOn
	if l.DrawnOn == 0 || age > 1 {
		return nil
	}
	w, err := awaitedChecksOf(t, l.account())
	w.Counts[age] -= min(w.Counts[age], 1) // The count is gone if ledger time has left the day and was rewound.
	f.setFact(FactAwaitedChecks, l.account(), w)
	if err != nil || l.Checked.Refunds() || l.Withheld == 0 {
		return err
	}
	provider, errProvider := AccountOf(t, l.account())
	payee, errPayee := AccountOf(t, l.payee())
	paid, err := f.take(t, l.Withheld, ID{Provider, payee}, ID{Holdback, provider})
	var v Vesting
	err = cmp.Or(errProvider, errPayee, err, t.Fact(Name{FactVesting, provider}, &v))
	f.setFact(FactVesting, provider, v.release(paid[0]))
	return err
}

// release is like deduct, but lets the rest vest as if the amount had never been withheld.
func (v Vesting) release(amount record.Amount) Vesting {
	out := v.deduct(amount)
	for i := range out.Days {
		out.Days[i].Held -= v.Days[i].Left - out.Days[i].Left
	}
	return out
}

// returnFee gives a tenant up to the wanted amount out of the fee on a refunded lease, and returns what it gave. A
// tenant that deals with itself must gain nothing, so the fee's uptime reward is cancelled or else kept back. The fee
// of a lease that was not drawn stays with the mesh, because it has paid for the checks of the others.
func (f *Effects) returnFee(s State, l Lease, to ID, want record.Amount) (record.Amount, error) {
	if l.DrawnOn == 0 || want == 0 {
		return 0, nil
	}
	p := s.Mesh().Params
	fee := share(l.Paid, p.Fee)
	reward := share(fee, p.Badges.UptimeShare)
	var r rebate
	if err := s.Fact(Name{FactUptime, l.Provider}, &r); err != nil {
		return 0, err
	}
	cancelled := min(reward, r.Accrued)
	r.Accrued -= cancelled
	if cancelled > 0 {
		f.setFact(FactUptime, l.Provider, r)
	}
	paid, err := f.take(s, min(want, fee-reward+cancelled), to, ID{Kind: Fees})
	return paid[0], err
}
