package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

// From LevelCommerce on, the mesh spends no more on checking a provider than that provider's tasks have paid in fees. A
// tenant that runs its own provider and its own checker therefore gains nothing. The provider pays for the rest.

// CheckFunds is the stored state of what can be spent on checking one provider.
type CheckFunds struct {
	// Fees is the part of the fees on the provider's tasks that no check or uptime reward has claimed.
	Fees record.Amount `cbor:"1,keyasint,omitempty"`
	// Forfeit is how much of the provider's collateral may still pay for checks because the lease Finding has failed.
	// It starts at half of the fine, so a cheat that is its own checker still loses the other half.
	Forfeit record.Amount `cbor:"2,keyasint,omitempty"`
	Finding record.Ref    `cbor:"3,keyasint,omitzero"`
}

// ProviderShare returns the most that a provider pays for the check of a drawn task. The rest of the payout stays in
// its holdback, so a newcomer builds up collateral even while all of its tasks are checked.
func ProviderShare(price record.Amount) record.Amount { return price - price/4 }

// CanHire reports whether a provider that checks a task of the given price would get at least ProviderShare of it.
func (c CheckFunds) CanHire(p record.Params, price record.Amount, drawn bool) bool {
	return drawn && p.Newcomers.Held > 0 || c.Fees+c.Forfeit >= ProviderShare(price)
}

// checkShare returns the part of a fee that is left for checks.
func checkShare(p record.Params, fee record.Amount) record.Amount {
	return fee - share(fee, p.Badges.UptimeShare)
}

// accrueCheckFunds credits a provider with the fee on a lease that was not drawn. The fee of a drawn lease is credited
// with its check, because a refund may need it.
func (f *Effects) accrueCheckFunds(t entryContext, l Lease, fee record.Amount) error {
	level, err := LevelOf(t)
	if err != nil || level < record.LevelCommerce || fee == 0 {
		return err
	}
	var funds CheckFunds
	err = t.Fact(Name{FactCheckFunds, l.account()}, &funds)
	funds.Fees += checkShare(t.Mesh().Params, fee)
	f.setFact(FactCheckFunds, l.account(), funds)
	return err
}

// payFromFunds pays a checker what the tenant does not. The last argument is what the entry has given back to the
// tenant out of the lease's fee.
func (f *Effects) payFromFunds(t entryContext, c record.Check, l Lease, price, returned record.Amount) error {
	var funds CheckFunds
	t = f.pending(t)
	provider, errProvider := AccountOf(t, l.account())
	to, errPayee := checkerAccount(t, c)
	fine, errFine := fineOf(t, provider, l.Paid)
	if err := cmp.Or(errProvider, errPayee, errFine, t.Fact(Name{FactCheckFunds, l.account()}, &funds)); err != nil {
		return err
	}
	p := t.Mesh().Params
	if l.DrawnOn != 0 {
		fee := checkShare(p, share(l.Paid, p.Fee))
		funds.Fees += fee - min(fee, returned)
	}
	if c.Result == record.CheckFailed && funds.Finding == (record.Ref{}) {
		funds.Forfeit, funds.Finding = fine/2, c.Lease
	}
	fees, err := f.take(t, min(price, funds.Fees), to, ID{Kind: Fees})
	funds.Fees -= fees[0]
	switch rest := price - fees[0]; {
	case err != nil || rest == 0 || c.Checker == record.NodeID{}:
	case l.DrawnOn != 0 && !c.Result.Refunds() && t.Mesh().Params.Newcomers.Held > 0:
		err = f.payFromPayout(t, l, provider, min(rest, ProviderShare(price)), to)
	case funds.Forfeit > 0:
		err = f.payFromCollateral(t, &funds, provider, rest, to)
	}
	f.setFact(FactCheckFunds, l.account(), funds)
	return err
}

// payFromPayout takes an amount from a lease's own payout: first from the part that the check has just released, and
// then from the holdback.
func (f *Effects) payFromPayout(s State, l Lease, provider record.NodeID, want record.Amount, to ID) error {
	payee, err := AccountOf(s, l.payee())
	if err != nil || to == (ID{Provider, payee}) { // The owner of both nodes would pay itself.
		return err
	}
	earned, errEarned := f.take(s, min(want, l.Withheld), to, ID{Provider, payee})
	held, errHeld := f.take(s, want-earned[0], to, ID{Holdback, provider})
	return cmp.Or(errEarned, errHeld, f.recordLoss(s, provider, 0, held[0]))
}

// payFromCollateral takes an amount from the collateral of a provider with an open finding. The accuser owes it to the
// provider if the finding is dismissed.
func (f *Effects) payFromCollateral(
	s State, funds *CheckFunds, provider record.NodeID, want record.Amount, to ID,
) error {
	var x Finding
	parts, errTake := f.take(s, min(want, funds.Forfeit), to, ID{Holdback, provider}, ID{Stake, provider})
	errFinding := s.Fact(Name{FactFinding, funds.Finding}, &x)
	x.Damages += parts[0] + parts[1]
	funds.Forfeit -= parts[0] + parts[1]
	f.setFact(FactFinding, funds.Finding, x)
	return cmp.Or(errTake, errFinding, f.recordLoss(s, provider, parts[1], parts[0]))
}

// endForfeit stops paying for checks from a provider's collateral once the finding that allowed it has ended.
func (f *Effects) endForfeit(s State, l Lease, finding record.Ref) error {
	var funds CheckFunds
	err := s.Fact(Name{FactCheckFunds, l.account()}, &funds)
	if funds.Finding == finding {
		f.setFact(FactCheckFunds, l.account(), CheckFunds{Fees: funds.Fees})
	}
	return err
}
