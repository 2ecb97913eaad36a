package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

// A settlement reveals that its task will be checked. The rules in this file keep the provider from taking the payout
// or its collateral away before the verdict arrives.

// A Draw is the stored state of a drawn lease.
type Draw struct {
	// Deadline is when the evidence and the verdict are due.
	Deadline  record.Millis `cbor:"1,keyasint"`
	Delivered bool          `cbor:"2,keyasint,omitempty"`
	Share     uint32        `cbor:"3,keyasint,omitempty"` // see record.Delivered
	Held      record.Amount `cbor:"4,keyasint,omitempty"` // the pay without the fee, which waits in the holdback
	Ended     bool          `cbor:"5,keyasint,omitempty"` // the lease has its verdict
	// Trusted is set in a team, where missing evidence does not count against the provider.
	Trusted bool `cbor:"6,keyasint,omitempty"`
}

// IsOpen reports whether the lease was drawn and awaits its verdict.
func (d Draw) IsOpen() bool { return d.Deadline != 0 && !d.Ended }

// IsAbandoned reports whether the job's gateways have recorded no verdict for so long that anyone may record
// DefaultResult. After the deadline, they get as much time as keepers get for a ruling. Without that time, a provider
// that withholds its evidence could record the default first, and escape its fine.
func (d Draw) IsAbandoned(now record.Millis) bool {
	return d.IsOpen() && now > d.Deadline+record.Judging
}

// DefaultResult returns the verdict on an abandoned draw. The provider is paid if and only if the result may stand
// without a check, and nobody is fined.
func (d Draw) DefaultResult() record.CheckResult {
	if d.maySkip() {
		return record.CheckSkipped
	}
	return record.CheckSuspect
}

// maySkip reports whether the result may stand without a check.
func (d Draw) maySkip() bool { return d.Delivered || d.Trusted }

// OpenDraws holds the totals of an account's draws that have no verdict.
type OpenDraws struct {
	Undelivered DrawTotal `cbor:"1,keyasint,omitzero"`
	Delivered   DrawTotal `cbor:"2,keyasint,omitzero"`
}

// A DrawTotal sums up some draws.
type DrawTotal struct {
	Count uint32        `cbor:"1,keyasint"`
	Held  record.Amount `cbor:"2,keyasint"`
}

// Sum returns the total of all open draws.
func (o OpenDraws) Sum() DrawTotal {
	return DrawTotal{o.Undelivered.Count + o.Delivered.Count, o.Undelivered.Held + o.Delivered.Held}
}

// totalOf returns the total to which the open draw d belongs.
func (o *OpenDraws) totalOf(d Draw) *DrawTotal {
	if d.Delivered {
		return &o.Delivered
	}
	return &o.Undelivered
}

func drawOf(s State, lease record.Ref) (d Draw, _ error) {
	err := s.Fact(Name{FactDraw, lease}, &d)
	return d, err
}

func openDrawsOf(s State, account record.NodeID) (o OpenDraws, _ error) {
	err := s.Fact(Name{FactDraws, account}, &o)
	return o, err
}

// setDraw stores the draw of the entry's lease, and keeps the totals of its provider's account in step.
func (f *Effects) setDraw(s State, l Lease, d Draw) error {
	was, errDraw := drawOf(s, f.Lease)
	open, errOpen := openDrawsOf(s, l.account())
	if was.IsOpen() {
		total := open.totalOf(was)
		*total = DrawTotal{total.Count - 1, total.Held - was.Held}
	}
	if d.IsOpen() {
		total := open.totalOf(d)
		*total = DrawTotal{total.Count + 1, total.Held + d.Held}
	}
	f.setFact(FactDraw, f.Lease, d)
	f.setFact(FactDraws, l.account(), open)
	return cmp.Or(errDraw, errOpen)
}

// awaitCheck marks the lease that an entry settles as drawn. Without a check, its pay would be split into earned, which
// the provider gets at once, and held, which vests. awaitCheck returns how much of earned is withheld until the
// verdict.
func (f *Effects) awaitCheck(t entryContext, earned, held record.Amount) (record.Amount, error) {
	l := f.LeaseAfter
	l.DrawnOn = Day(t.now)
	switch level, err := LevelOf(t); {
	case err != nil:
		return 0, err
	case level < record.LevelDelivery:
		return f.awaitLegacyCheck(t, earned)
	}
	l.Withheld = earned
	d := Draw{Deadline: t.now + record.DeliveryPeriod, Held: earned + held, Trusted: t.Mesh().Params.Team}
	return earned, f.setDraw(t, *l, d)
}

// deliver applies a Delivered entry. The entry is not indexed under the job, because tenants with older releases read
// all of a job's entries.
func deliver(t entryContext, e record.Delivered) (Effects, error) {
	l, errLease := t.Lease(e.Lease)
	job, errJob := t.Job(l.Job)
	d, errDraw := drawOf(t, e.Lease)
	switch err := cmp.Or(requireLevel(t, record.LevelDelivery, "a delivery"), errLease, errJob, errDraw); {
	case err != nil:
		return Effects{}, err
	case d.Deadline == 0:
		return Effects{}, rejectf(ErrUnknown, "the lease was not drawn")
	case !isGatewayOf(t, job):
		return Effects{}, rejectf(ErrAuthor, "only a gateway of the job can record a delivery")
	case d.Delivered || d.Ended:
		return Effects{}, rejectf(ErrDuplicate, "the lease was already delivered or checked")
	case e.Share > 1e6:
		return Effects{}, rejectf(ErrEntry, "a share of %d ppm is above 100 %%", e.Share)
	}
	d.Delivered, d.Share = true, e.Share
	f := Effects{Lease: e.Lease}
	err := f.setDraw(t, l, d)
	return f, err
}

// isGatewayOf reports whether an entry's author is one of a job's gateways.
func isGatewayOf(t entryContext, job Job) bool {
	return isGateway(t, t.by) && (job.Terms.HasGateway(t.by) || t.by == job.supervisor())
}

// validateVerdict verifies that a check's author may record it, and that it pays for nothing undelivered.
func validateVerdict(t entryContext, c record.Check, job Job) error {
	d, err := drawOf(t, c.Lease)
	byDefault := record.Check{Job: c.Job, Lease: c.Lease, Provider: c.Provider, Result: d.DefaultResult()}
	switch {
	case err != nil:
		return err
	case d.IsAbandoned(t.now) && c == byDefault:
		return nil
	case !isGatewayOf(t, job):
		return rejectf(ErrAuthor, "only a gateway of the job can record a check")
	case d.IsOpen() && !d.maySkip() && c.Result == record.CheckSkipped:
		return rejectf(ErrEntry, "a lease that was not delivered cannot be paid unchecked")
	case d.Deadline != 0 && c.Result == record.CheckUnproven:
		return rejectf(ErrEntry, "a lease that was drawn from feature level %d on cannot be unproven", record.LevelDelivery)
	}
	return nil
}

// endAwaitedCheck unlocks the collateral of a checked lease, and pays out what was withheld unless the result is
// refunded.
func (f *Effects) endAwaitedCheck(t entryContext, l Lease) error {
	d, err := drawOf(t, f.Lease)
	switch {
	case err != nil:
		return err
	case !d.IsOpen():
		return f.endLegacyCheck(t, l)
	}
	d.Ended = true
	return cmp.Or(f.setDraw(t, l, d), f.releaseUnlessDisputed(t, l))
}

// releaseUnlessDisputed pays out what was withheld until a lease's check, unless the result is refunded. From LevelTeam
// on, if the lease has an open dispute, it records the amount in that dispute instead, to be settled when the dispute
// ends.
func (f *Effects) releaseUnlessDisputed(t entryContext, l Lease) error {
	var d Dispute
	level, err := LevelOf(t)
	if err = cmp.Or(err, t.Fact(Name{FactDispute, f.Lease}, &d)); err != nil {
		return err
	}
	if level < record.LevelTeam || d.Deadline == 0 || d.Verdict != 0 {
		return f.releaseWithheld(t, l)
	}
	d.Withheld = l.Withheld
	f.setFact(FactDispute, f.Lease, d)
	return nil
}

// releaseWithheld pays out what was withheld until a lease's check, unless the result is refunded.
func (f *Effects) releaseWithheld(s State, l Lease) error {
	if l.Checked.Refunds() || l.Withheld == 0 {
		return nil
	}
	provider, errProvider := AccountOf(s, l.account())
	payee, errPayee := AccountOf(s, l.payee())
	paid, err := f.take(s, l.Withheld, ID{Provider, payee}, ID{Holdback, provider})
	var v Vesting
	err = cmp.Or(errProvider, errPayee, err, s.Fact(Name{FactVesting, provider}, &v))
	f.setFact(FactVesting, provider, v.release(paid[0]))
	return err
}

// priceOfDraw returns what the check of a lease earns, given the price of recomputing the whole task. A check of only
// some parts earns their share, and a default verdict earns nothing.
func priceOfDraw(t entryContext, c record.Check, job Job, whole record.Amount) (record.Amount, error) {
	d, err := drawOf(t, c.Lease)
	switch {
	case !isGatewayOf(t, job): // Nobody has recomputed an abandoned draw.
		return 0, err
	case c.Parts > 0 && d.Share > 0:
		return share(whole, d.Share), err
	}
	return whole, err
}

// release is like deduct, but lets the rest vest as if the amount had never been withheld.
func (v Vesting) release(amount record.Amount) Vesting {
	out := v.deduct(amount)
	for i := range out.Days {
		out.Days[i].Held -= v.Days[i].Left - out.Days[i].Left
	}
	return out
}

// returnFee gives a tenant up to the wanted amount out of the fee on a refunded lease, and returns what it gave. A
// tenant that deals with itself must gain nothing, so the fee's uptime reward is cancelled or else kept back. The fee
// of a lease that was not drawn stays with the mesh, because it has paid for the checks of the others.
func (f *Effects) returnFee(s State, l Lease, to ID, want record.Amount) (record.Amount, error) {
	if l.DrawnOn == 0 || want == 0 {
		return 0, nil
	}
	p := s.Mesh().Params
	fee := share(l.Paid, p.Fee)
	reward := share(fee, p.Badges.UptimeShare)
	var r rebate
	if err := s.Fact(Name{FactUptime, l.Provider}, &r); err != nil {
		return 0, err
	}
	cancelled := min(reward, r.Accrued)
	r.Accrued -= cancelled
	if cancelled > 0 {
		f.setFact(FactUptime, l.Provider, r)
	}
	paid, err := f.take(s, min(want, fee-reward+cancelled), to, ID{Kind: Fees})
	return paid[0], err
}
