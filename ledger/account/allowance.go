package account

import (
	"errors"

	"idlemesh/ledger/record"
)

// ErrAllowance is returned for an entry that its account has too few credits to back.
var ErrAllowance = errors.New("too few credits")

// baseEntries is the number of entries a day that a provider may write once it has been paid, however little, and that
// a recovery key may write.
const baseEntries = 16

// dailyWrites counts the entries of one account on one day.
type dailyWrites struct {
	Day  uint32 `cbor:"1,keyasint"`
	Used uint64 `cbor:"2,keyasint"`
	// Peak is the most credits that the account has had at an entry of that day. It keeps the allowance of a tenant
	// whose credits are all in escrow.
	Peak record.Amount `cbor:"3,keyasint,omitempty"`
}

func writesToday(t entryContext, of record.NodeID) (w dailyWrites, err error) {
	err = t.Fact(Name{FactWrites, of}, &w)
	if w.Day != Day(t.now) {
		w = dailyWrites{Day: Day(t.now)}
	}
	return w, err
}

// writer returns the key whose allowance an entry uses. It returns false for an entry that is free, because an earlier
// entry or a quorum limits how often it can be written. A party can therefore always end a job or defend itself.
func writer(t entryContext, e record.Entry) (key record.NodeID, counted bool) {
	switch e.Kind {
	case record.TypeJob:
		key = e.Job.By()
	case record.TypeVoucher:
		key = e.Voucher.By()
	case record.TypeOwn:
		key, counted = t.by, e.Own.Node != nil
		return key, counted && !isMember(t.Mesh(), key)
	case record.TypeRevoke:
		return t.by, e.Revoke.Next != nil
	case record.TypeLease, record.TypeTransfer, record.TypeWithdraw, record.TypeStake, record.TypeUnstake,
		record.TypeVest, record.TypeTopUp, record.TypeDelegate, record.TypeRegister, record.TypeRotate,
		record.TypeAttest, record.TypeName:
		key = t.by
	default:
		return key, false
	}
	return key, !isMember(t.Mesh(), key)
}

func isMember(m record.Mesh, key record.NodeID) bool {
	_, gateway := m.Gateway(key)
	if gateway {
		return true
	}
	_, keeper := m.Keeper(key)
	return keeper || m.IsOperator(key)
}

// fundsOf returns all of an account's credits outside escrow, and whether it has ever been paid for work.
func fundsOf(s State, of record.NodeID) (sum record.Amount, paid bool, _ error) {
	for _, k := range partyKinds {
		b, err := s.Balance(ID{k, of})
		if err != nil {
			return 0, false, err
		}
		sum += b.posted() // This cannot overflow: the sum is at most what the mint has issued.
		paid = paid || b.CreditsPosted > 0 && (k == Provider || k == Holdback)
	}
	return sum, paid, nil
}

// chargeEntry counts an entry against a daily allowance that is proportional to its account's credits. It must run
// after the entry's legs have been applied.
func (f *Effects) chargeEntry(t entryContext, e record.Entry) error {
	p := t.Mesh().Params.Rent
	if p.MinBalance == 0 {
		return nil
	}
	key, counted := writer(t, e)
	if !counted {
		return nil
	}
	of, err := AccountOf(t, key)
	if err != nil {
		return err
	}
	funds, paid, errFunds := fundsOf(t, of)
	w, errWrites := writesToday(t, of)
	if err := errors.Join(errFunds, errWrites); err != nil {
		return err
	}
	var base uint64
	if paid || e.Revoke != nil {
		base = baseEntries
	}
	w.Used, w.Peak = w.Used+1, max(w.Peak, funds)
	if limit := max(p.Entries(w.Peak), base); w.Used > limit {
		return f.useFreeEntry(t, e, of, limit)
	}
	if f.paysAnother(e, of) {
		// Credits that leave must not have backed anything today, or each fresh key could use them again.
		if w.Peak = funds - e.Transfer.Amount; w.Used > max(p.Entries(w.Peak), base) {
			return rejectf(ErrAllowance, "the rest of the account's credits must back its %d ledger entries of today; "+
				"transfer less, leaving at least %v", w.Used, p.MinBalance)
		}
		if err := checkMinBalance(t, *e.Transfer); err != nil {
			return err
		}
	}
	if e.Register != nil {
		of = e.Register.Account()
	}
	f.setFact(FactWrites, of, w)
	return nil
}

// paysAnother reports whether e is a transfer from the given account to a different one.
func (f *Effects) paysAnother(e record.Entry, from record.NodeID) bool {
	return e.Transfer != nil && f.Legs[0].Credit.Owner != from
}

// checkMinBalance rejects a transfer that would leave less than the minimum balance. A bond counts towards it, because
// a bond can only return to the same account.
func checkMinBalance(t entryContext, e record.Transfer) error {
	if e.Earned {
		return nil
	}
	free, errFree := t.Balance(ID{Tenant, t.account})
	bond, errBond := t.Balance(ID{Stake, t.account})
	if err := errors.Join(errFree, errBond); err != nil {
		return err
	}
	have, least := free.Free()+bond.Free(), t.Mesh().Params.Rent.MinBalance
	if spare := have - min(have, least); e.Amount > spare {
		return rejectf(ErrAllowance, "a transfer must leave the minimum balance of %v, which can only be spent or "+
			"withdrawn; transfer at most %v", least, spare)
	}
	return nil
}

// useFreeEntry admits an entry of an account that has no allowance left, if a node needs that entry to join the mesh.
// All such nodes share one allowance, so more keys do not get more entries.
func (f *Effects) useFreeEntry(t entryContext, e record.Entry, of record.NodeID, limit uint64) error {
	if e.Attest == nil && e.Own == nil && e.Naming == nil {
		return rejectf(ErrAllowance, "the credits of account %s allow %d ledger entries a day; add credits",
			of.Short(), limit)
	}
	w, err := writesToday(t, record.NodeID{})
	if err != nil {
		return err
	}
	if w.Used++; w.Used > uint64(t.Mesh().Params.Rent.FreeEntries) {
		return rejectf(ErrAllowance, "today's free entries for nodes without credits are used up; add credits, "+
			"or try again tomorrow (UTC)")
	}
	f.setFact(FactWrites, record.NodeID{}, w)
	return nil
}
