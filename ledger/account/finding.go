package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

// A Finding is the stored state of a lease that failed its check.
type Finding struct {
	Accuser  record.NodeID `cbor:"1,keyasint"` // the gateway's key
	Provider record.NodeID `cbor:"2,keyasint"` // the provider's account
	// Repaid is what the provider has returned to the tenant.
	Repaid record.Amount `cbor:"3,keyasint,omitempty"`
	// Testable is set if the check holds a kernel call that the keepers can recompute.
	Testable bool `cbor:"4,keyasint,omitempty"`
	// Deadline is when an appeal is due. After an appeal, it is when the keepers' ruling is due.
	Deadline record.Millis  `cbor:"5,keyasint"`
	Appealed bool           `cbor:"6,keyasint,omitempty"`
	Verdict  record.Verdict `cbor:"7,keyasint,omitempty"` // zero until the ruling
	// Damages is what the accuser owes the provider for a false finding, besides Repaid.
	Damages record.Amount `cbor:"8,keyasint,omitempty"`
}

// DefaultVerdict returns the ruling that anyone may record after the deadline. A finding without a kernel call stands
// unless the keepers dismiss it, or a cheat would escape its fine by refusing the bisection and then appealing.
func (x Finding) DefaultVerdict() record.Verdict {
	if x.Appealed && x.Testable {
		return record.Undecided
	}
	return record.Upheld
}

// checkNoFindings rejects an entry that would take an account's collateral out of reach of a fine.
func checkNoFindings(t entryContext, of record.NodeID) error {
	var open uint32
	draws, errDraws := openDrawsOf(t, of)
	w, err := awaitedChecksOf(t, of)
	awaited := draws.Delivered.Count + w.Counts[0] + w.Counts[1]
	switch err = cmp.Or(err, errDraws, t.Fact(Name{FactOpenFindings, of}, &open)); {
	case err != nil:
	case open > 0:
		err = rejectf(ErrEntry, "the bond and holdback are locked until the ruling on %d failed checks", open)
	case draws.Undelivered.Count > 0:
		err = rejectf(ErrEntry, "the bond and holdback are locked until the node has delivered the evidence for %d results; "+
			"put its device up for sale", draws.Undelivered.Count)
	case awaited > 0:
		err = rejectf(ErrEntry, "the bond and holdback are locked while %d results are being checked; try again later",
			awaited)
	}
	return err
}

func (f *Effects) countFindings(s State, of record.NodeID, change int) error {
	var open uint32
	err := s.Fact(Name{FactOpenFindings, of}, &open)
	f.setFact(FactOpenFindings, of, uint32(int(open)+change))
	return err
}

func (f *Effects) openFinding(t entryContext, c record.Check, l Lease, repaid, damages record.Amount) error {
	provider, err := AccountOf(t, l.account())
	f.setFact(FactFinding, c.Lease, Finding{
		Accuser: t.by, Provider: provider, Repaid: repaid, Damages: damages,
		Testable: c.Call != nil, Deadline: t.now + record.AppealPeriod,
	})
	return cmp.Or(err, f.countFindings(t, provider, 1))
}

// openFindingOf returns a lease with its finding, and the effects that every entry about the finding has.
func openFindingOf(s State, ref record.Ref) (l Lease, x Finding, f Effects, err error) {
	if l, err = s.Lease(ref); err != nil {
		return l, x, f, err
	}
	job, err := s.Job(l.Job)
	switch err = cmp.Or(err, s.Fact(Name{FactFinding, ref}, &x)); {
	case err != nil:
	case x.Deadline == 0:
		err = rejectf(ErrUnknown, "the lease has not failed a check")
	case x.Verdict != 0:
		err = rejectf(ErrDuplicate, "the finding has ended: %v", x.Verdict)
	}
	return l, x, leaseEffects(ref, l, job), err
}

// appeal gives the keepers a week to review a finding.
func appeal(t entryContext, a record.Appeal) (Effects, error) {
	_, x, f, err := openFindingOf(t, a.Lease)
	switch {
	case err != nil:
		return Effects{}, err
	case t.account != x.Provider:
		return Effects{}, rejectf(ErrAuthor, "only the lease's provider can appeal")
	case x.Appealed:
		return Effects{}, rejectf(ErrDuplicate, "the finding was already appealed")
	case t.now > x.Deadline:
		return Effects{}, rejectf(ErrClosed, "the period for an appeal has ended")
	}
	x.Appealed, x.Deadline = true, t.now+record.Judging
	f.setFact(FactFinding, a.Lease, x)
	return f, nil
}

// rule ends a finding. It needs a quorum of keepers, a missed deadline, or the provider's acceptance.
func rule(t entryContext, e record.Entry) (Effects, error) {
	r := *e.Ruling
	l, x, f, err := openFindingOf(t, r.Lease)
	switch {
	case err != nil:
	case len(e.Approvals) > 0 && r.Verdict != record.Dismissed && (r.Verdict != record.Upheld || !x.Appealed):
		err = rejectf(ErrEntry, "keepers can dismiss a finding, or uphold one that was appealed")
	case len(e.Approvals) > 0:
		err = checkApprovals(t.originalMesh(), e)
	case t.account == x.Provider && r.Verdict == record.Upheld:
	case r.Verdict != x.DefaultVerdict():
		err = rejectf(ErrAuthor, "the verdict %v needs the approval of a quorum of keepers", r.Verdict)
	case t.now <= x.Deadline:
		err = rejectf(ErrEntry, "the deadline for the appeal or the ruling has not passed yet")
	}
	if err != nil {
		return Effects{}, err
	}
	x.Verdict = r.Verdict
	f.setFact(FactFinding, r.Lease, x)
	switch r.Verdict {
	case record.Upheld:
		err = f.fine(t, x.Provider, l.Paid)
	case record.Dismissed:
		err = f.compensate(t, x)
	}
	return f, cmp.Or(err, f.countFindings(t, x.Provider, -1), f.endForfeit(t, l, r.Lease))
}

// fineOf returns the fine for a wrong result with the given payout. The fine never takes the pay of leases that await
// their check, because that may have to be refunded to their tenants.
func fineOf(s State, of record.NodeID, paid record.Amount) (record.Amount, error) {
	have, errHave := collateral(s, of)
	draws, errDraws := openDrawsOf(s, of)
	have -= min(have, draws.Sum().Held)
	return min(share(have, s.Mesh().Params.Slash), MaxFine(paid)), cmp.Or(errHave, errDraws)
}

// fine moves a provider's collateral to the insurance account. The accuser gets none of it, so a false accusation
// earns nothing.
func (f *Effects) fine(s State, of record.NodeID, paid record.Amount) error {
	amount, err := fineOf(s, of, paid)
	if err != nil {
		return err
	}
	parts, err := f.take(s, amount, ID{Kind: Insurance}, ID{Holdback, of}, ID{Stake, of})
	return cmp.Or(err, f.recordLoss(s, of, parts[1], parts[0]))
}

// compensate makes the accuser repay what a provider lost through a false finding, and pay the damages.
// The insurance covers any shortfall of the former.
func (f *Effects) compensate(t entryContext, x Finding) error {
	accuser, errAccuser := AccountOf(t, x.Accuser)
	to, errPayee := payee(t, x.Provider)
	if accuser == to { // The accuser owns the provider, and would pay itself.
		return cmp.Or(errAccuser, errPayee)
	}
	parts, err := f.take(t, x.Repaid+x.Damages, ID{Provider, to},
		ID{Provider, accuser}, ID{Tenant, accuser}, ID{Stake, accuser})
	_, errRest := f.take(t, x.Repaid-min(x.Repaid, parts[0]+parts[1]+parts[2]), ID{Provider, to}, ID{Kind: Insurance})
	return cmp.Or(errAccuser, errPayee, err, errRest, f.recordLoss(t, accuser, parts[2], 0))
}

// refundAfterDispute makes the refund of a check that arrived while the payout was frozen by a challenge. A challenge
// tests only the transcript, so its failure says nothing about the result.
func (f *Effects) refundAfterDispute(t entryContext, ref record.Ref, d Dispute, job Job) error {
	var x Finding
	if err := t.Fact(Name{FactFinding, ref}, &x); err != nil || x.Verdict == record.Dismissed {
		return err
	}
	x.Repaid = d.Held + d.Earned + d.Bond
	if x.Deadline != 0 {
		f.setFact(FactFinding, ref, x)
	}
	d.Fine = 0
	return f.uphold(t, d, job)
}
