package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

func setExchange(t entryContext, x record.ExchangeTerms) (f Effects, _ error) {
	if err := requireMint(t, "set the price of credits"); err != nil {
		return f, err
	}
	if err := x.Validate(); err != nil {
		return f, rejectf(ErrEntry, "%v", err)
	}
	f.setFact(FactExchange, [32]byte{}, x)
	return f, nil
}

// hasExchange reports whether the mint has ever set a price. The rules about purchases and debts cost nothing until
// then.
func hasExchange(s State) (bool, error) {
	var x record.ExchangeTerms
	err := s.Fact(Name{Kind: FactExchange}, &x)
	return x.Price > 0, err
}

func requireExchange(s State, feature string) error {
	ok, err := hasExchange(s)
	if err == nil && !ok {
		return rejectf(ErrEntry, "%s needs a price for credits; run meshctl exchange set", feature)
	}
	return err
}

// chargeBack adds to an account's debt, and collects what the account has.
func chargeBack(t entryContext, e record.Entry) (f Effects, _ error) {
	c := *e.Chargeback
	from, err := AccountOf(t, c.From)
	switch err = cmp.Or(requireMint(t, "take back credits"), requireExchange(t, "a chargeback"), err); {
	case err != nil:
		return f, err
	case c.Amount == 0 || from == record.NodeID{}:
		return f, rejectf(ErrEntry, "a chargeback needs an amount and an account")
	}
	f.Parties = []Party{{from, Payer}}
	err = cmp.Or(f.useReference(t, record.TypeChargeback, c.External), f.justifyChargeback(t, from, e),
		f.collectDebt(t, from, c.Amount))
	return f, err
}

// collectDebt raises an account's debt by an amount, and pays off as much as its free credits and earnings allow.
func (f *Effects) collectDebt(s State, of record.NodeID, more record.Amount) error {
	var debt record.Amount
	if err := s.Fact(Name{FactDebt, of}, &debt); err != nil || debt == 0 && more == 0 {
		return err
	}
	debt, over := add(debt, more)
	if over != 0 {
		return rejectf(ErrEntry, "the debt is too large")
	}
	paid, err := f.take(s, debt, ID{Kind: Mint}, ID{Tenant, of}, ID{Provider, of})
	f.setFact(FactDebt, of, debt-paid[0]-paid[1])
	return err
}

// checkNoDebt rejects an entry that would spend a debtor's credits or move them out of reach.
func checkNoDebt(t entryContext, e record.Entry) error {
	key := t.by
	switch {
	case e.Job != nil:
		key = e.Job.By()
	case e.Booking != nil:
		key = e.Booking.Tenant.By()
	case e.TopUp != nil && e.TopUp.Lease == record.Ref{}:
	case e.Transfer == nil && e.Withdraw == nil && e.Stake == nil && e.Register == nil:
		return nil
	}
	if ok, err := hasExchange(t); err != nil || !ok {
		return err
	}
	var debt record.Amount
	of, err := AccountOf(t, key)
	if err = cmp.Or(err, t.Fact(Name{FactDebt, of}, &debt)); err == nil && debt > 0 {
		return rejectf(ErrAllowance, "account %s owes %v credits after a reversed payment; buy credits to repay them",
			of.Short(), debt)
	}
	return err
}

// approvePayout hands a withdrawal to the exchange.
func approvePayout(t entryContext, p record.Payout) (f Effects, _ error) {
	w, err := openWithdrawal(t, p.Withdrawal)
	switch {
	case err != nil:
		return f, err
	case w.Payout != nil:
		return f, rejectf(ErrDuplicate, "the withdrawal was already approved")
	case p.Amount == 0 || len(p.Currency) != 3:
		return f, rejectf(ErrEntry, "a payout needs an amount and a currency")
	}
	w.Payout, f.Parties = &p, []Party{{record.NodeID(w.From.Owner), Payer}}
	f.setFact(FactWithdrawal, p.Withdrawal, w)
	return f, nil
}
