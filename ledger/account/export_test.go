package account

import (
	"math"

	"idlemesh/ledger/record"
)

// Hold and Pay expose the vesting functions to external tests.
func (v Vesting) Hold(now record.Millis, span uint32, amount record.Amount) Vesting {
	return v.withhold(now, span, amount)
}

func (v Vesting) Pay(now record.Millis) (Vesting, record.Amount) { return v.pay(now, math.MaxUint64) }

// Slash exposes slashing to external tests. It returns the effects and the amount slashed.
func Slash(s State, of record.NodeID, ppm uint32) (Effects, record.Amount, error) {
	var f Effects
	sum, err := f.slash(s, of, ppm)
	if err == nil {
		err = f.applyLegs(s)
	}
	if err == nil {
		err = f.checkInvariants()
	}
	return f, sum, err
}
