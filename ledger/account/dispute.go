package account

import (
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

const (
	// These are the lower and upper limits on the time that a provider is given to answer a challenge, in
	// milliseconds.
	minAnswerTime = 3_600_000
	maxAnswerTime = 7 * dayMillis
	// bounty is the challenger's share of a fine, in ppm.
	bounty = 300_000
)

// MaxDisputeAge is the longest that a dispute can last, in milliseconds. The answer and the verdict may each take a
// week, and a day is left for recording the end.
const MaxDisputeAge = 2*maxAnswerTime + dayMillis

// A Dispute is the stored state of a challenge to a lease's payout. The disputed credits are frozen until the dispute
// ends, and are then transferred exactly once.
type Dispute struct {
	Challenger record.NodeID `cbor:"1,keyasint"` // the challenger's account
	Deposit    record.Amount `cbor:"2,keyasint"` // forfeited by the challenger if the challenge is dismissed

	Provider record.NodeID `cbor:"3,keyasint"` // account of the lease's provider
	Payee    record.NodeID `cbor:"4,keyasint"` // account that received the payout
	// The next three fields are the amounts that are frozen so that the payout can be refunded. The payout is covered
	// first from the provider's holdback (Held), then from its earnings (Earned), and finally from its bond (Bond).
	// The fine is frozen in the bond in addition to these amounts.
	Held   record.Amount `cbor:"5,keyasint,omitempty"`
	Earned record.Amount `cbor:"6,keyasint,omitempty"`
	Bond   record.Amount `cbor:"7,keyasint,omitempty"`
	Fine   record.Amount `cbor:"8,keyasint,omitempty"`

	// Deadline is when the answer is due. After the answer, it is when the keepers' verdict is due.
	Deadline record.Millis  `cbor:"9,keyasint"`
	Answered bool           `cbor:"10,keyasint,omitempty"`
	Verdict  record.Verdict `cbor:"11,keyasint,omitempty"` // zero while the dispute is open
	// Withheld is the pay that the lease's check would have released while the dispute was open.
	Withheld record.Amount `cbor:"12,keyasint,omitempty"`
}

// challengeDeadline returns the time until which a payout can be challenged. A challenge is possible while the
// payout's holdback is vesting and the task's transcript is retained. The result is 0 if there is no transcript or
// the keepers may not read it.
func challengeDeadline(t entryContext, job Job, r record.Receipt, paid record.Amount) record.Millis {
	if job.Terms.Audit != record.AuditAny || r.Root == (record.Ref{}) || !r.End.Paid() || paid == 0 {
		return 0
	}
	vested := record.Millis(Day(t.now)+1+min(t.Mesh().Params.VestDays, maxVestDays)) * dayMillis
	return min(vested, t.now+min(job.Terms.Retention, maxVestDays*dayMillis))
}

// challenge opens a dispute. It freezes the payout, a potential fine and the challenger's deposit.
func challenge(t entryContext, c record.Challenge) (Effects, error) {
	l, d, err := loadDispute(t, c.Lease)
	if err != nil {
		return Effects{}, err
	}
	job, err := t.Job(l.Job)
	if err != nil {
		return Effects{}, err
	}
	switch {
	case d.Deadline != 0:
		return Effects{}, rejectf(ErrDuplicate, "the payout was already challenged: %v", d.Verdict)
	case l.Checked.Refunds():
		return Effects{}, rejectf(ErrDuplicate, "a check has already refunded the payout")
	case l.Contest == 0:
		return Effects{}, rejectf(ErrEntry,
			"a payout can be challenged only if it has a transcript and the job's audit mode is any")
	case t.now > l.Contest:
		return Effects{}, rejectf(ErrClosed, "the period for challenging the payout has ended")
	case c.Deadline < t.now+minAnswerTime || c.Deadline > t.now+maxAnswerTime:
		return Effects{}, rejectf(ErrEntry, "the answer deadline must be between one hour and seven days from now")
	}
	if err := cmp.Or(checkSpender(t, job, t.by, "a challenge"), checkNotFinal(t, c.Lease, l, job)); err != nil {
		return Effects{}, err
	}
	d = Dispute{Challenger: t.account, Deposit: max(l.Paid, t.Mesh().Params.Challenge), Deadline: c.Deadline}
	if err := d.assess(t, c.Lease, l); err != nil {
		return Effects{}, err
	}
	f := leaseEffects(c.Lease, l, job)
	f.freeze(Reserve, d)
	f.setFact(FactDispute, c.Lease, d)
	return f, nil
}

// checkNotFinal rejects, from LevelDelivery on, a challenge to a payout that a check has accepted or is about to
// decide. A gateway need not wait for that check, because it challenges only what its audit has shown to be false.
func checkNotFinal(t entryContext, ref record.Ref, l Lease, job Job) error {
	level, errLevel := LevelOf(t)
	draw, errDraw := drawOf(t, ref)
	switch err := cmp.Or(errLevel, errDraw); {
	case err != nil || level < record.LevelDelivery:
		return err
	case l.Checked.Accepts():
		return rejectf(ErrEntry, "the payout is final, because it has passed its check")
	case draw.IsOpen() && !isGatewayOf(t, job):
		return rejectf(ErrEntry, "the payout awaits its check, which refunds it if it is wrong")
	}
	return nil
}

// UnansweredVerdict returns the verdict on a challenge that nobody has answered in time. From LevelDelivery on, a
// provider may be away, so its silence proves nothing.
func UnansweredVerdict(level record.Level) record.Verdict {
	if level < record.LevelDelivery {
		return record.Upheld
	}
	return record.Undecided
}

// loadDispute returns a lease and the state of its dispute, which is zero if it was never challenged.
func loadDispute(s State, ref record.Ref) (l Lease, d Dispute, err error) {
	if l, err = s.Lease(ref); err != nil {
		return l, d, err
	}
	if l.State == 0 {
		return l, d, rejectf(ErrUnknown, "no lease %s", ref)
	}
	return l, d, s.Fact(Name{FactDispute, ref}, &d)
}

func leaseEffects(ref record.Ref, l Lease, job Job) Effects {
	return Effects{Job: l.Job, Lease: ref, Parties: append(job.parties(), Party{l.Provider, Seller})}
}

// assess computes the fine, and how much of the disputed payout can be frozen in the provider's accounts. The fine
// never exceeds the payout, so that a single job cannot cost a provider its whole bond.
func (d *Dispute) assess(t entryContext, ref record.Ref, l Lease) (err error) {
	if d.Provider, err = AccountOf(t, l.account()); err != nil {
		return err
	}
	if d.Payee, err = AccountOf(t, l.payee()); err != nil {
		return err
	}
	mine, err := payee(t, d.Challenger)
	if err != nil {
		return err
	}
	theirs, err := payee(t, d.Provider)
	if err != nil {
		return err
	}
	if mine == theirs || mine == d.Payee {
		return rejectf(ErrAuthor, "cannot challenge a lease within the same owner group")
	}
	spared, err := payOfOtherDraws(t, ref, d.Provider)
	if err != nil {
		return err
	}
	left := l.Paid
	for _, x := range [...]struct {
		from ID
		part *record.Amount
	}{{ID{Holdback, d.Provider}, &d.Held}, {ID{Provider, d.Payee}, &d.Earned}, {ID{Stake, d.Provider}, &d.Bond}} {
		b, err := t.Balance(x.from)
		if err != nil {
			return err
		}
		free := b.Free()
		if x.from.Kind == Holdback {
			free -= min(free, spared)
		}
		*x.part = min(left, free)
		left -= *x.part
		if x.from.Kind == Stake {
			d.Fine = min(share(b.Free()-d.Bond, t.Mesh().Params.Slash), l.Paid)
		}
	}
	return nil
}

// payOfOtherDraws returns the part of an account's holdback that awaits the checks of leases other than the given one.
// From LevelTeam on, a challenge does not freeze that part, so that each of those checks can still release or refund
// it.
func payOfOtherDraws(t entryContext, lease record.Ref, of record.NodeID) (record.Amount, error) {
	level, errLevel := LevelOf(t)
	own, errOwn := drawOf(t, lease)
	open, errOpen := openDrawsOf(t, of)
	if err := cmp.Or(errLevel, errOwn, errOpen); err != nil || level < record.LevelTeam {
		return 0, err
	}
	held := open.Sum().Held
	if own.IsOpen() {
		held -= min(held, own.Held)
	}
	return held, nil
}

// freeze puts the disputed amounts on hold or releases them, depending on whether the Move is Reserve or Release.
func (f *Effects) freeze(how Move, d Dispute) {
	insurance := ID{Kind: Insurance}
	f.move(how, ID{Tenant, d.Challenger}, insurance, d.Deposit)
	f.move(how, ID{Holdback, d.Provider}, insurance, d.Held)
	f.move(how, ID{Provider, d.Payee}, insurance, d.Earned)
	// Two amounts are frozen in the provider's bond: the fine, and any part of the payout that could not be frozen in
	// the provider's other accounts.
	f.move(how, ID{Stake, d.Provider}, insurance, d.Bond+d.Fine)
}

// answer applies the response to a challenge, which states that its author serves the evidence to the keepers. The
// keepers then have a week to reach a verdict.
func answer(t entryContext, a record.Answer) (Effects, error) {
	l, d, err := loadDispute(t, a.Lease)
	if err != nil {
		return Effects{}, err
	}
	job, err := t.Job(l.Job)
	if err != nil {
		return Effects{}, err
	}
	of, errAccount := AccountOf(t, l.account())
	level, errLevel := LevelOf(t)
	switch err := cmp.Or(errAccount, errLevel); {
	case err != nil:
		return Effects{}, err
	case t.account != of && level < record.LevelDelivery:
		return Effects{}, rejectf(ErrAuthor, "only the lease's provider can answer a challenge")
	case t.account != of && !isGatewayOf(t, job):
		return Effects{}, rejectf(ErrAuthor, "only a gateway of the job or the lease's provider can answer a challenge")
	case d.Deadline == 0:
		return Effects{}, rejectf(ErrUnknown, "the payout has not been challenged")
	case d.Answered || d.Verdict != 0:
		return Effects{}, rejectf(ErrDuplicate, "the challenge was already answered or has ended: %v", d.Verdict)
	case t.now > d.Deadline:
		return Effects{}, rejectf(ErrClosed, "the deadline for an answer has passed")
	case a.Opening == record.Ref{}:
		return Effects{}, rejectf(ErrEntry, "an answer must reference a manifest")
	}
	d.Answered, d.Deadline = true, t.now+record.Judging
	f := leaseEffects(a.Lease, l, job)
	f.setFact(FactDispute, a.Lease, d)
	return f, nil
}

// resolve ends a challenge. It needs either a verdict that a quorum of keepers has approved, or a missed deadline.
// After a missed deadline, any party may submit the default verdict.
func resolve(t entryContext, e record.Entry) (Effects, error) {
	r := *e.Resolve
	l, d, err := loadDispute(t, r.Lease)
	if err != nil {
		return Effects{}, err
	}
	job, err := t.Job(l.Job)
	if err != nil {
		return Effects{}, err
	}
	level, err := LevelOf(t)
	if err != nil {
		return Effects{}, err
	}
	defaultVerdict := UnansweredVerdict(level)
	if d.Answered {
		defaultVerdict = record.Undecided
	}
	switch {
	case d.Deadline == 0:
		return Effects{}, rejectf(ErrUnknown, "the payout has not been challenged")
	case d.Verdict != 0:
		return Effects{}, rejectf(ErrDuplicate, "the challenge has ended: %v", d.Verdict)
	case d.Answered && (r.Verdict == record.Upheld || r.Verdict == record.Dismissed):
		if err := checkVerdictApprovals(t.originalMesh(), job.Terms, e); err != nil {
			return Effects{}, err
		}
	case r.Verdict != defaultVerdict || len(e.Approvals) > 0:
		return Effects{}, rejectf(ErrEntry, "keepers can uphold or dismiss only a challenge that was answered")
	case t.now <= d.Deadline:
		return Effects{}, rejectf(ErrEntry, "the deadline for the answer or verdict has not passed yet")
	}
	f := leaseEffects(r.Lease, l, job)
	f.freeze(Release, d)
	d.Verdict = r.Verdict
	f.setFact(FactDispute, r.Lease, d)
	switch r.Verdict {
	case record.Upheld:
		err = f.uphold(t, d, job)
	case record.Dismissed:
		f.move(Post, ID{Tenant, d.Challenger}, ID{Provider, d.Payee}, d.Deposit)
	}
	switch {
	case r.Verdict == record.Upheld:
	case l.Checked.Refunds():
		err = f.refundAfterDispute(t, r.Lease, d, job)
	default:
		l.Withheld = d.Withheld
		err = f.releaseWithheld(f.pending(t), l)
	}
	return f, err
}

// checkVerdictApprovals verifies that a quorum of keepers approved the verdict and that each of them may audit the
// job.
func checkVerdictApprovals(m record.Mesh, j record.Job, e record.Entry) error {
	may := m.Judges(j)
	for _, a := range e.Approvals {
		if !slices.Contains(may, a.Key) {
			return rejectf(ErrAuthor, "%s may not audit the job", a.By().Short())
		}
	}
	return checkApprovals(m, e)
}

// uphold refunds the payout to the tenant and splits the fine between the challenger and the insurance account.
func (f *Effects) uphold(t entryContext, d Dispute, job Job) error {
	tenant, err := AccountOf(t, job.Tenant)
	if err != nil {
		return err
	}
	f.move(Post, ID{Holdback, d.Provider}, ID{Tenant, tenant}, d.Held)
	f.move(Post, ID{Provider, d.Payee}, ID{Tenant, tenant}, d.Earned)
	f.move(Post, ID{Stake, d.Provider}, ID{Tenant, tenant}, d.Bond)
	part := share(d.Fine, bounty)
	f.move(Post, ID{Stake, d.Provider}, ID{Provider, d.Challenger}, part)
	f.move(Post, ID{Stake, d.Provider}, ID{Kind: Insurance}, d.Fine-part)
	return f.recordLoss(t, d.Provider, d.Bond+d.Fine, d.Held)
}
