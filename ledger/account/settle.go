package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

// settle pays for a finished lease out of the credits reserved for it. The payment is split into the provider's
// earnings, the holdback and the mesh's fee, and unused credits return to the escrow. The split is computed here
// rather than stated in the entry, so the entry's author cannot falsify it.
func settle(t entryContext, e record.Settle) (Effects, error) {
	r, v := e.Receipt.Value, e.Voucher.Value
	l, job, err := runningLease(t, r.Lease)
	if err != nil {
		return Effects{}, err
	}
	if !job.payable(l) {
		return Effects{}, rejectf(ErrClosed, "the job was adopted: a lease of epoch %d can only be cut", l.Epoch)
	}
	level, err := LevelOf(t)
	if err = cmp.Or(err, checkReceipt(t, job, l, e.Receipt), checkVoucher(t, level, job, l, e)); err != nil {
		return Effects{}, err
	}
	if e.Drawn && (job.Terms.Check == record.Unchecked || !r.Billed(level)) {
		return Effects{}, rejectf(ErrEntry, "only a paid task of a job that allows checks can be drawn")
	}
	state := Lost
	if r.End.Paid() {
		state = Settled
	}
	f, err := endLease(t, r.Lease, l, job, state)
	if err != nil {
		return Effects{}, err
	}
	if err := cmp.Or(f.excuse(t, level, job, e), f.pay(t, l, v.Amount, e.Drawn)); err != nil {
		return Effects{}, err
	}
	f.LeaseAfter.Contest = challengeDeadline(t, job, r, v.Amount)
	if e.Last {
		err = f.closeEscrow(t, record.Finished)
	}
	return f, err
}

// excuse decides whether a settled lease counts against the task's retries. It does not if the gateway has preempted or
// moved the task. A durable service whose lease ends at a snapshot gets all its retries back, because it may outlive
// any number of providers.
func (f *Effects) excuse(s State, level record.Level, job Job, e record.Settle) error {
	f.TaskAfter.Renewable = e.Receipt.Value.End == record.Saved
	switch {
	case !e.Excused() && f.TaskAfter.Renewable:
		t := f.TaskAfter
		t.Saved = t.Attempts - t.Preempted - t.Rejected - t.Moved
		return nil
	case !e.Excused():
		return nil
	case level < record.LevelBilling || !e.Receipt.Value.Interim() || e.Redeemed() || e.Preempted && e.Moved:
		return rejectf(ErrEntry, "only a gateway's settlement of an interim receipt can be either preempted or moved")
	case e.Preempted:
		return f.countPreemption(s, job)
	case f.TaskAfter.Moved > 0:
		return rejectf(ErrEntry, "a slow task can be moved only once")
	}
	f.TaskAfter.Moved++
	return nil
}

// countPreemption enforces a job's limit on preemptions. A team has none, or a member could keep any slot.
func (f *Effects) countPreemption(s State, job Job) error {
	f.TaskAfter.Preempted++
	if isUnlimited, err := hasOperatorRules(s); err != nil || isUnlimited {
		return err
	}
	if f.TaskAfter.Preempted > job.Terms.Preemptions {
		return rejectf(ErrEntry, "the job allows at most %d preemptions per task", job.Terms.Preemptions)
	}
	return nil
}

// checkReceipt verifies that r is signed by the lease's provider and matches the lease.
func checkReceipt(t entryContext, job Job, l Lease, r record.Signed[record.Receipt]) error {
	v, p := r.Value, t.Mesh().Params
	by, err := signer(t, r.By(), t.now)
	switch {
	case err != nil:
		return err
	case by != l.account():
		return rejectf(ErrAuthor, "a receipt must be signed by the lease's provider")
	case v.Job != l.Job || v.Shard != l.Shard || v.Attempt != l.Attempt:
		return rejectf(ErrEntry, "the receipt and its lease are for different tasks")
	case !v.End.IsValidFor(job.Terms):
		return rejectf(ErrEntry, "unknown end %d", v.End)
	case v.Device.Simulated && !p.AllowSimulated:
		return rejectf(ErrEntry, "simulated devices may not earn in this mesh")
	case len(v.Ran) > 2*maxText || len(v.Device.Model) > maxText || len(v.Device.Backend) > maxText:
		return rejectf(ErrEntry, "a text field of the receipt is longer than %d bytes", maxText)
	case !v.Usage.RentAgrees(l.Rent) || v.Before != nil && !v.Before.RentAgrees(0):
		return rejectf(ErrEntry, "the receipt's rent does not follow from the lease and the time that the task waited")
	case v.End == record.Saved:
		return requireLevel(t, record.LevelTeam, "a receipt that ends at a snapshot")
	case v.Relaxed:
		return requireLevel(t, record.LevelDevices, "a receipt that records relaxed kernels")
	}
	return nil
}

// checkVoucher verifies that the payer signed a voucher for the price of the receipt's work or rent.
func checkVoucher(t entryContext, level record.Level, job Job, l Lease, e record.Settle) error {
	r, v := e.Receipt.Value, e.Voucher.Value
	var work record.Work
	if r.Billed(level) {
		work = r.Usage.Billable()
	}
	due := PaymentTerms{Rate: l.Rate, Reserve: l.Reserve}.Settlement(level, r, l.Vouched)
	if err := checkSpender(t, job, e.Voucher.By(), "a voucher"); err != nil {
		return err
	}
	switch {
	case v.Lease != r.Lease || v.Epoch != l.Epoch || v.N == 0:
		return rejectf(ErrEntry, "the voucher is for another lease or epoch")
	case PaysWithVoucherOfRun(level, e):
		return checkRedemption(t, job, l, e, due)
	case v.Receipt != e.Receipt.Ref():
		return rejectf(ErrEntry, "the voucher names another receipt")
	case v.Amount != due:
		return rejectf(ErrEntry, "the voucher pays %v, but %v is due", v.Amount, due)
	case v.Work != work && (r.Billed(level) || v.Work > r.Usage.Billable()):
		return rejectf(ErrEntry, "the voucher is for work of %v ms, the receipt for %v", v.Work, work)
	}
	return nil
}

// checkRedemption lets a provider settle a lease of a cancelled job by itself, so that the tenant cannot take its pay
// with a cut while the gateway is away. No gateway has seen the receipt, so it is always checked.
func checkRedemption(t entryContext, job Job, l Lease, e record.Settle, due record.Amount) error {
	switch v := e.Voucher.Value; {
	case t.account != l.account() || !job.Cancelled:
		return rejectf(ErrAuthor, "only the provider can redeem a voucher, and only after the job was cancelled")
	case v.Amount > due || v.Work > e.Receipt.Value.Usage.Billable():
		return rejectf(ErrEntry, "the voucher pays %v, but the receipt supports only %v", v.Amount, due)
	case e.Last || e.Drawn != (job.Terms.Check != record.Unchecked):
		return rejectf(ErrEntry, "a redeemed voucher must be drawn if the job allows checks, and cannot close the job")
	}
	return nil
}

// pay adds the transfers that split a lease's payment into earnings, holdback and fee.
func (f *Effects) pay(t entryContext, l Lease, amount record.Amount, drawn bool) error {
	p, escrow := t.Mesh().Params, ID{Escrow, l.Job}
	held, err := holdbackOf(t, l.account(), amount)
	if err != nil {
		return err
	}
	fee := min(share(amount, p.Fee), amount-held)
	if drawn {
		withheld, err := f.awaitCheck(t, amount-held-fee, held)
		if err != nil {
			return err
		}
		held += withheld
	} else if err := f.accrueCheckFunds(t, l, fee); err != nil {
		return err
	}
	f.move(Post, escrow, ID{Provider, l.payee()}, amount-held-fee)
	f.move(Post, escrow, ID{Holdback, l.account()}, held)
	f.move(Post, escrow, ID{Kind: Fees}, fee)
	f.JobAfter.Paid += amount // This cannot overflow: the total is at most the escrow.
	f.LeaseAfter.Paid = amount
	if err := f.refundDelegation(t, l, l.Reserve-min(amount, l.Reserve)); err != nil || held == 0 {
		return err
	}
	var v Vesting
	if err := t.Fact(Name{FactVesting, l.account()}, &v); err != nil {
		return err
	}
	f.setFact(FactVesting, l.account(), v.withhold(t.now, p.VestDays, held))
	return nil
}

// cut ends a lease for which the provider sent no receipt. It pays only a voucher that was posted below
// LevelBilling.
func cut(t entryContext, c record.Cut) (Effects, error) {
	l, job, err := runningLease(t, c.Lease)
	if err != nil {
		return Effects{}, err
	}
	if err := checkCutter(t, job); err != nil {
		return Effects{}, err
	}
	f, err := endLease(t, c.Lease, l, job, Cut)
	if err == nil && c.Preempted {
		err = f.countPreemption(t, job)
	}
	if err == nil {
		err = f.pay(t, l, l.Vouched, false)
	}
	return f, err
}

// endLease returns the effects of ending a lease and unfreezing the credits reserved for it. The caller adds any
// payment.
func endLease(s State, ref record.Ref, l Lease, job Job, how LeaseState) (Effects, error) {
	at := Task{l.Job, l.Shard}
	task, err := s.Task(at)
	if err != nil {
		return Effects{}, err
	}
	l.State, task.Open, task.Done = how, false, how == Settled
	job.Open--
	if task.Done {
		job.Done++
	}
	f := Effects{
		Job: l.Job, JobAfter: &job, Task: at, TaskAfter: &task, Lease: ref, LeaseAfter: &l,
		Parties: append(job.parties(), Party{l.Provider, Seller}),
	}
	f.move(Release, ID{Escrow, l.Job}, ID{Provider, l.payee()}, l.Reserve)
	return f, nil
}
