package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

// This file holds the rules for leases that were drawn below LevelDelivery.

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

// awaitLegacyCheck is awaitCheck below LevelDelivery.
func (f *Effects) awaitLegacyCheck(t entryContext, earned record.Amount) (record.Amount, error) {
	l := f.LeaseAfter
	if t.Mesh().Params.Newcomers.Held > 0 {
		l.Withheld = earned
	}
	w, err := awaitedChecksOf(t, l.account())
	w.Counts[0]++
	f.setFact(FactAwaitedChecks, l.account(), w)
	return l.Withheld, err
}

// endLegacyCheck unlocks the collateral of a checked lease, and pays out what was withheld unless the result is
// refunded. After a late check, that amount vests like other holdback.
func (f *Effects) endLegacyCheck(t entryContext, l Lease) error {
	age := Day(t.now) - l.DrawnOn
	if l.DrawnOn == 0 || age > 1 {
		return nil
	}
	w, err := awaitedChecksOf(t, l.account())
	w.Counts[age] -= min(w.Counts[age], 1) // The count is gone if ledger time has left the day and was rewound.
	f.setFact(FactAwaitedChecks, l.account(), w)
	return cmp.Or(err, f.releaseWithheld(t, l))
}

// endCheckAtLevelTrust is the older form of endCheck. The checker is paid from the mesh's account of fees, as far as
// that has credits.
func (f *Effects) endCheckAtLevelTrust(t entryContext, c record.Check, l Lease, job Job, refund repayment) error {
	price, errPrice := f.chargeTenant(t, c, l, job)
	to, errPayee := checkerAccount(t, c)
	fees, err := t.Balance(ID{Kind: Fees})
	if err = cmp.Or(errPrice, errPayee, err); err != nil {
		return err
	}
	pay := min(price, fees.Free()-refund.byMesh)
	f.move(Post, ID{Kind: Fees}, to, pay)
	if c.Result == record.CheckFailed {
		err = f.openFinding(t, c, l, refund.byProvider, l.Paid+pay)
	}
	return cmp.Or(err, f.endAwaitedCheck(t, l))
}
