package record

import (
	"cmp"
	"fmt"
)

// HasBody reports whether the body that e's kind names is set, and no other.
func (e Entry) HasBody() bool {
	bodies := [...]bool{
		TypeDeposit: e.Deposit != nil, TypeJob: e.Job != nil, TypeLease: e.Lease != nil,
		TypeSettle: e.Settle != nil, TypeCut: e.Cut != nil, TypeClose: e.Close != nil,
		TypeTransfer: e.Transfer != nil, TypeWithdraw: e.Withdraw != nil, TypeConfirm: e.Confirm != nil,
		TypeStake: e.Stake != nil, TypeUnstake: e.Unstake != nil, TypeVest: e.Vest != nil,
		TypeReward: e.Reward != nil, TypeTopUp: e.TopUp != nil, TypeCancel: e.Cancel != nil,
		TypeRegister: e.Register != nil, TypeRotate: e.Rotate != nil, TypeVeto: e.Veto != nil,
		TypeRevoke: e.Revoke != nil, TypeOwn: e.Own != nil,
		TypeVoucher: e.Voucher != nil, TypeDelegate: e.Delegate != nil, TypeAdopt: e.Adopt != nil,
		TypeParams: e.Change != nil, TypeEvidence: e.Evidence != nil,
		TypeChallenge: e.Challenge != nil, TypeAnswer: e.Answer != nil, TypeResolve: e.Resolve != nil, TypeAttest: e.Attest != nil,
		TypeBooking: e.Booking != nil, TypeBookingEnd: e.BookingEnd != nil,
	}
	set := 0
	for _, there := range bodies {
		if there {
			set++
		}
	}
	return set == 1 && int(e.Kind) < len(bodies) && bodies[e.Kind]
}

// CheckBody is HasBody with the reason for a refusal.
func (e Entry) CheckBody() error {
	if !e.HasBody() {
		return fmt.Errorf("its body is not that of a %v", e.Kind)
	}
	return nil
}

// OpenEntry is Open for an entry of a log that another party keeps: it has its body too.
func OpenEntry(raw Raw) (Signed[Entry], error) {
	e, err := Open[Entry](raw)
	if err = cmp.Or(err, e.Value.CheckBody()); err != nil {
		return Signed[Entry]{}, err
	}
	return e, nil
}
