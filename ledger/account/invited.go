package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

// Invited is the part of a balance that comes from invitations. From LevelBilling on, the ledger follows such credits
// from account to account, so that an invitation buys work and cannot be cashed. A payment spends them before any
// others.
type Invited struct {
	Unspent record.Amount `cbor:"1,keyasint,omitempty"` // cannot be withdrawn
	Earned  record.Amount `cbor:"2,keyasint,omitempty"` // has paid for work
}

func invitedIn(s State, key [32]byte) (x Invited, err error) {
	err = s.Fact(Name{FactInvitedCredits, key}, &x)
	return x, err
}

func (f *Effects) addInvited(s State, key [32]byte, more Invited) error {
	if more == (Invited{}) {
		return nil
	}
	x, err := invitedIn(pendingState{s, *f}, key)
	// The sums are at most what the mint has issued.
	f.setFact(FactInvitedCredits, key, Invited{x.Unspent + more.Unspent, x.Earned + more.Earned})
	return err
}

// takeInvited removes up to the wanted amount from an account's invited credits, and returns what it removed.
func (f *Effects) takeInvited(s State, from ID, want record.Amount) (part Invited, _ error) {
	x, err := invitedIn(pendingState{s, *f}, from.FactKey())
	part.Unspent = min(want, x.Unspent)
	part.Earned = min(want-part.Unspent, x.Earned)
	if part != (Invited{}) {
		f.setFact(FactInvitedCredits, from.FactKey(), Invited{x.Unspent - part.Unspent, x.Earned - part.Earned})
	}
	return part, err
}

// followInvitations moves the invited part of each of an entry's transfers. The transfers must be known to succeed.
func (f *Effects) followInvitations(s State, e record.Entry) error {
	if len(f.Legs) == 0 || e.Confirm != nil { // A withdrawal has taken its part when it began.
		return nil
	}
	if e.Join == nil {
		if all, err := invitedIn(s, [32]byte{}); err != nil || all.Unspent == 0 {
			return err
		}
	} else if level, err := LevelOf(s); err != nil || level < record.LevelBilling {
		return err
	}
	paysForWork := e.Settle != nil || e.Cut != nil || e.Check != nil || e.BookingEnd != nil
	for _, l := range f.Legs {
		var (
			part Invited
			err  error
		)
		switch {
		case l.Move != Post:
		case l.Debit.Kind == Mint:
			if e.Join != nil {
				part.Unspent = l.Amount
				err = f.addInvited(s, [32]byte{}, part)
			}
		case l.Credit.Kind == Mint:
			_, err = f.takeInvited(s, l.Debit, l.Amount)
		default:
			part, err = f.takeInvited(s, l.Debit, l.Amount)
			if k := l.Credit.Kind; paysForWork && k != Tenant || k == Fees || k == Insurance {
				part = Invited{Earned: part.Unspent + part.Earned}
			}
		}
		if err = cmp.Or(err, f.addInvited(s, l.Credit.FactKey(), part)); err != nil {
			return err
		}
	}
	return nil
}

// withdrawInvited rejects a withdrawal that would need unspent credits from an invitation. It returns the part that was
// earned from such credits, which a withdrawal takes last.
func (f *Effects) withdrawInvited(s State, from ID, amount record.Amount) (record.Amount, error) {
	x, errFact := invitedIn(s, from.FactKey())
	b, err := s.Balance(from)
	if err = cmp.Or(errFact, err); err != nil || amount > b.Free() { // The overdraft is reported later.
		return 0, err
	}
	allowed := b.Free() - min(b.Free(), x.Unspent)
	if amount > allowed {
		return 0, rejectf(ErrAllowance, "%v credits are from an invitation and can only pay for work; withdraw at most %v",
			x.Unspent, allowed)
	}
	others := allowed - min(allowed, x.Earned)
	earned := amount - min(amount, others)
	if earned > 0 {
		f.setFact(FactInvitedCredits, from.FactKey(), Invited{x.Unspent, x.Earned - earned})
	}
	return earned, nil
}
