package account

import (
	"cmp"
	"crypto/sha256"

	"idlemesh/ledger/record"
)

// The ledger follows purchased credits from account to account, so that the exchange can pay out unattended no more
// than it has taken in. All other credits are granted. A payment spends granted credits first, and a withdrawal or a
// chargeback takes purchased credits first.

// FactKey returns the key of the facts about one account.
func (id ID) FactKey() [32]byte { return sha256.Sum256(append([]byte{byte(id.Kind)}, id.Owner[:]...)) }

func purchasedIn(s State, id ID) (amount record.Amount, err error) {
	err = s.Fact(Name{FactPurchased, id.FactKey()}, &amount)
	return amount, err
}

func (f *Effects) addPurchased(s State, to ID, amount record.Amount) error {
	if amount == 0 {
		return nil
	}
	have, err := purchasedIn(pendingState{s, *f}, to)
	f.setFact(FactPurchased, to.FactKey(), have+amount) // The sum is at most what the mint has issued.
	return err
}

// takePurchased removes up to the wanted amount from an account's purchased credits, and returns what it removed.
func (f *Effects) takePurchased(s State, from ID, want record.Amount) (record.Amount, error) {
	have, err := purchasedIn(pendingState{s, *f}, from)
	if want = min(want, have); want > 0 {
		f.setFact(FactPurchased, from.FactKey(), have-want)
	}
	return want, err
}

// followPurchases moves the purchased part of each of an entry's transfers. The transfers must be known to succeed.
func (f *Effects) followPurchases(s State, e record.Entry) error {
	if len(f.Legs) == 0 || e.Confirm != nil { // A withdrawal has taken its part when it began.
		return nil
	}
	if ok, err := hasExchange(s); err != nil || !ok {
		return err
	}
	for i, l := range f.Legs {
		var (
			part record.Amount
			err  error
		)
		switch {
		case l.Move != Post:
		case l.Debit.Kind == Mint:
			if e.Deposit != nil && e.Deposit.Purchased {
				part = l.Amount
			}
		case l.Credit.Kind == Mint:
			_, err = f.takePurchased(s, l.Debit, l.Amount)
		default:
			part, err = f.spendPurchased(s, l, Effects{Legs: f.Legs[:i], Facts: f.Facts})
		}
		if err = cmp.Or(err, f.addPurchased(s, l.Credit, part)); err != nil {
			return err
		}
	}
	return nil
}

// spendPurchased takes the part of a transfer that the payer's granted credits do not cover, given the effects before
// it.
func (f *Effects) spendPurchased(s State, l Leg, before Effects) (record.Amount, error) {
	b, errBalance := pendingState{s, before}.Balance(l.Debit)
	purchased, err := purchasedIn(pendingState{s, before}, l.Debit)
	if err = cmp.Or(errBalance, err); err != nil {
		return 0, err
	}
	total := b.Free()
	if l.Debit.Kind == Escrow { // The reserves of a job's other leases are still part of its budget.
		total = b.posted()
	}
	granted := total - min(total, purchased)
	return f.takePurchased(s, l.Debit, l.Amount-min(l.Amount, granted))
}
