package record

import (
	"cmp"
	"fmt"
)

// HasBody reports whether exactly one of the entry's body fields is set, and whether that field matches the entry's
// type.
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
		TypeChallenge: e.Challenge != nil, TypeAnswer: e.Answer != nil, TypeResolve: e.Resolve != nil,
		TypeAttest:  e.Attest != nil,
		TypeBooking: e.Booking != nil, TypeBookingEnd: e.BookingEnd != nil, TypeUpgrade: e.Upgrade != nil,
		TypeMembership: e.Membership != nil,
		TypeCheck:      e.Check != nil, TypeAppeal: e.Appeal != nil, TypeRuling: e.Ruling != nil, TypeBan: e.Ban != nil,
		TypeObservation: e.Observation != nil, TypeEndorsement: e.Endorsement != nil,
		TypeUptimeReward: e.UptimeReward != nil, TypeInvitation: e.Invitation != nil,
		TypeInvitationEnd: e.InvitationEnd != nil, TypeJoin: e.Join != nil, TypeName: e.Naming != nil,
		TypeExchange: e.Exchange != nil, TypeChargeback: e.Chargeback != nil, TypePayout: e.Payout != nil,
		TypeRewind: e.Rewind != nil, TypeDelivered: e.Delivered != nil, TypeDirective: e.Directive != nil,
	}
	set := 0
	for _, there := range bodies {
		if there {
			set++
		}
	}
	return set == 1 && int(e.Kind) < len(bodies) && bodies[e.Kind]
}

// CheckBody is like HasBody but returns a descriptive error.
func (e Entry) CheckBody() error {
	if !e.HasBody() {
		return fmt.Errorf("entry body does not match its type %v", e.Kind)
	}
	return nil
}

// OpenEntry decodes and verifies an entry like Open, and also checks that its body matches its type. Use it for
// entries read from another party's log.
func OpenEntry(raw Raw) (Signed[Entry], error) {
	e, err := Open[Entry](raw)
	if err = cmp.Or(err, e.Value.CheckBody()); err != nil {
		return Signed[Entry]{}, err
	}
	return e, nil
}
