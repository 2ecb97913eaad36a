package account

import (
	"slices"

	"idlemesh/ledger/record"
)

const (
	// leastAnswer and mostAnswer bound how long a provider has to answer a challenge.
	leastAnswer = 3_600_000
	mostAnswer  = 7 * dayMillis
	// bounty is the challenger's share of a fine, in ppm.
	bounty = 300_000
)

// A Dispute is what is remembered of a challenged lease. Its amounts are pending until it
// ends, and then move once.
type Dispute struct {
	Challenger record.NodeID `cbor:"1,keyasint"` // its account
	Deposit    record.Amount `cbor:"2,keyasint"` // the challenger's, lost if it was wrong

	Provider record.NodeID `cbor:"3,keyasint"` // the accounts of the lease's provider,
	Payee    record.NodeID `cbor:"4,keyasint"` // and of whom it was paid to
	// Held, Earned and Bond are the payout, as far as it is there: in the holdback, then in
	// what was earned, then in the bond. Fine is of the bond too.
	Held   record.Amount `cbor:"5,keyasint,omitempty"`
	Earned record.Amount `cbor:"6,keyasint,omitempty"`
	Bond   record.Amount `cbor:"7,keyasint,omitempty"`
	Fine   record.Amount `cbor:"8,keyasint,omitempty"`

	Deadline record.Millis  `cbor:"9,keyasint"` // for the answer; once there is one, for the verdict
	Answered bool           `cbor:"10,keyasint,omitempty"`
	Verdict  record.Verdict `cbor:"11,keyasint,omitempty"` // zero while it is open
}

// contest is until when a payout can be challenged: while its holdback vests and its
// transcript is kept. Without a transcript, or where keepers may not see it, it is never.
func contest(t origin, job Job, r record.Receipt, paid record.Amount) record.Millis {
	if job.Terms.Audit != record.AuditAny || r.Root == (record.Ref{}) || !r.End.Paid() || paid == 0 {
		return 0
	}
	vested := record.Millis(Day(t.now)+1+min(t.Mesh().Params.VestDays, maxVest)) * dayMillis
	return min(vested, t.now+min(job.Terms.Retention, maxVest*dayMillis))
}

// challenge holds a payout back, and a fine, and as much of the challenger's.
func challenge(t origin, c record.Challenge) (Effects, error) {
	l, d, err := disputed(t, c.Lease)
	if err != nil {
		return Effects{}, err
	}
	job, err := t.Job(l.Job)
	if err != nil {
		return Effects{}, err
	}
	switch {
	case d.Deadline != 0:
		return Effects{}, refuse(ErrOnce, "the payout was challenged: %v", d.Verdict)
	case l.Contest == 0:
		return Effects{}, refuse(ErrEntry, "a payout can be challenged that has a transcript, of a job that lets everybody audit")
	case t.now > l.Contest:
		return Effects{}, refuse(ErrClosed, "the payout can be challenged no more")
	case c.Deadline < t.now+leastAnswer || c.Deadline > t.now+mostAnswer:
		return Effects{}, refuse(ErrEntry, "the provider has an hour to seven days to answer")
	}
	if err := spends(t, job, t.by, "a challenge"); err != nil {
		return Effects{}, err
	}
	d = Dispute{Challenger: t.who, Deposit: max(l.Paid, t.Mesh().Params.Challenge), Deadline: c.Deadline}
	if err := d.against(t, l); err != nil {
		return Effects{}, err
	}
	f := concerns(c.Lease, l, job)
	f.freeze(Reserve, d)
	f.remember(FactDispute, c.Lease, d)
	return f, nil
}

// disputed returns a lease and what is remembered of its challenge.
func disputed(s State, ref record.Ref) (l Lease, d Dispute, err error) {
	if l, err = s.Lease(ref); err != nil {
		return l, d, err
	}
	if l.State == 0 {
		return l, d, refuse(ErrUnknown, "no lease %s", ref)
	}
	return l, d, s.Fact(Name{FactDispute, ref}, &d)
}

func concerns(ref record.Ref, l Lease, job Job) Effects {
	return Effects{Job: l.Job, Lease: ref, Parties: append(job.parties(), Party{l.Provider, Seller})}
}

// against finds what there is of the payout. The fine is never more than the payout again:
// one tenant's job alone costs nobody a whole bond.
func (d *Dispute) against(t origin, l Lease) (err error) {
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
		return refuse(ErrAuthor, "nobody challenges their own owner group")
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
		*x.part = min(left, b.Free())
		left -= *x.part
		if x.from.Kind == Stake {
			d.Fine = min(share(b.Free()-d.Bond, t.Mesh().Params.Slash), l.Paid)
		}
	}
	return nil
}

// freeze makes the amounts of a dispute pending, or ends that.
func (f *Effects) freeze(how Move, d Dispute) {
	court := ID{Kind: Insurance}
	f.move(how, ID{Tenant, d.Challenger}, court, d.Deposit)
	f.move(how, ID{Holdback, d.Provider}, court, d.Held)
	f.move(how, ID{Provider, d.Payee}, court, d.Earned)
	f.move(how, ID{Stake, d.Provider}, court, d.Bond+d.Fine) // both of one bond
}

// answer commits the provider to what it opens to the keepers, who then have a week.
func answer(t origin, a record.Answer) (Effects, error) {
	l, d, err := disputed(t, a.Lease)
	if err != nil {
		return Effects{}, err
	}
	job, err := t.Job(l.Job)
	if err != nil {
		return Effects{}, err
	}
	of, err := AccountOf(t, l.account())
	switch {
	case err != nil:
		return Effects{}, err
	case t.who != of:
		return Effects{}, refuse(ErrAuthor, "a challenge is answered by the lease's provider")
	case d.Deadline == 0:
		return Effects{}, refuse(ErrUnknown, "nobody has challenged the payout")
	case d.Answered || d.Verdict != 0:
		return Effects{}, refuse(ErrOnce, "the challenge was answered, or has ended: %v", d.Verdict)
	case t.now > d.Deadline:
		return Effects{}, refuse(ErrClosed, "the time for an answer is over")
	case a.Opening == record.Ref{}:
		return Effects{}, refuse(ErrEntry, "an answer opens something")
	}
	d.Answered, d.Deadline = true, t.now+record.Judging
	f := concerns(a.Lease, l, job)
	f.remember(FactDispute, a.Lease, d)
	return f, nil
}

// resolve ends a challenge, once: by the verdict of a quorum of keepers or, when a deadline
// has passed, by anybody.
func resolve(t origin, e record.Entry) (Effects, error) {
	r := *e.Resolve
	l, d, err := disputed(t, r.Lease)
	if err != nil {
		return Effects{}, err
	}
	job, err := t.Job(l.Job)
	if err != nil {
		return Effects{}, err
	}
	silent := record.Upheld // what silence comes to: the provider's, or the keepers'
	if d.Answered {
		silent = record.Undecided
	}
	switch {
	case d.Deadline == 0:
		return Effects{}, refuse(ErrUnknown, "nobody has challenged the payout")
	case d.Verdict != 0:
		return Effects{}, refuse(ErrOnce, "the challenge has ended: %v", d.Verdict)
	case d.Answered && (r.Verdict == record.Upheld || r.Verdict == record.Dismissed):
		if err := judged(t.file(), job.Terms, e); err != nil {
			return Effects{}, err
		}
	case r.Verdict != silent || len(e.Approvals) > 0:
		return Effects{}, refuse(ErrEntry, "keepers uphold or dismiss a challenge that was answered")
	case t.now <= d.Deadline:
		return Effects{}, refuse(ErrEntry, "the time for an answer, or for a verdict, is not over")
	}
	f := concerns(r.Lease, l, job)
	f.freeze(Release, d)
	d.Verdict = r.Verdict
	f.remember(FactDispute, r.Lease, d)
	switch r.Verdict {
	case record.Upheld:
		err = f.uphold(t, d, job)
	case record.Dismissed:
		f.move(Post, ID{Tenant, d.Challenger}, ID{Provider, d.Payee}, d.Deposit)
	}
	return f, err
}

// judged reports whether a quorum of keepers has consented to a verdict, all of whom could
// see what they judge.
func judged(m record.Mesh, j record.Job, e record.Entry) error {
	may := m.Judges(j)
	for _, a := range e.Approvals {
		if !slices.Contains(may, a.Key) {
			return refuse(ErrAuthor, "%s may not audit the job", a.By().Short())
		}
	}
	return approved(m, e)
}

// uphold returns the payout to the tenant, and divides the fine.
func (f *Effects) uphold(t origin, d Dispute, job Job) error {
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
	return f.lose(t, d.Provider, d.Bond+d.Fine, d.Held)
}
