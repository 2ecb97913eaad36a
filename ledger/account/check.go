package account

import (
	"cmp"
	"math"

	"idlemesh/ledger/record"
)

// checkMode validates the check mode of a new job.
func checkMode(s State, j record.Job) error {
	switch {
	case j.Check == record.Unchecked:
		return nil
	case j.Check > record.CheckAll:
		return rejectf(ErrEntry, "unknown check mode %d", j.Check)
	case j.Audit == record.AuditNone:
		return rejectf(ErrEntry, "a job with audit mode none cannot be checked")
	}
	return requireLevel(s, record.LevelTrust, "a job whose results are checked")
}

// MaxFine returns the most that a wrong result with the given payout can be fined.
func MaxFine(paid record.Amount) record.Amount {
	return min(paid, math.MaxUint64/record.FineMultiple) * record.FineMultiple
}

// collateral returns the part of an account's bond and holdback that a fine could take.
func collateral(s State, of record.NodeID) (record.Amount, error) {
	bond, errBond := s.Balance(ID{Stake, of})
	held, errHeld := s.Balance(ID{Holdback, of})
	return bond.Free() + min(held.Free(), math.MaxUint64-bond.Free()), cmp.Or(errBond, errHeld)
}

// holdbackOf returns the part of a payout that is held back. A provider without a bond thereby builds up the
// collateral for a fine from its earnings.
func holdbackOf(s State, provider record.NodeID, amount record.Amount) (record.Amount, error) {
	p := s.Mesh().Params
	if p.Newcomers.Held <= p.Holdback {
		return share(amount, p.Holdback), nil
	}
	have, err := collateral(s, provider)
	if have < MaxFine(amount) {
		return share(amount, p.Newcomers.Held), err
	}
	return share(amount, p.Holdback), err
}

// applyCheck records a gateway's verdict on a lease. It refunds a rejected result and pays the checker. A fine waits
// for the ruling, so that the provider's funds go to its tenants first.
func applyCheck(t entryContext, c record.Check) (Effects, error) {
	l, d, err := loadDispute(t, c.Lease)
	if err != nil {
		return Effects{}, err
	}
	job, err := t.Job(l.Job)
	if err == nil {
		err = cmp.Or(validateVerdict(t, c, job), validateCheck(t, c, l, job), validateOrder(t, c, job))
	}
	if err != nil {
		return Effects{}, err
	}
	if l.Checked == record.CheckSkipped { // The skipped check has already released the payout.
		l.DrawnOn, l.Withheld = 0, 0
	}
	l.Checked = c.Result
	f := leaseEffects(c.Lease, l, job)
	f.LeaseAfter = &l
	var refund repayment
	// An upheld challenge has refunded the same payout, and an open one does so when it ends.
	if c.Result.Refunds() && (d.Deadline == 0 || d.Verdict > record.Upheld) {
		if refund, err = f.refund(t, l, job); err != nil {
			return Effects{}, err
		}
	}
	level, err := LevelOf(t)
	switch {
	case err != nil:
	case level >= record.LevelCommerce:
		err = f.endCheck(t, c, l, job, refund)
	case c.Recheck:
		err = requireLevel(t, record.LevelCommerce, "a check that is marked as a recheck")
	default:
		err = f.endCheckAtLevelTrust(t, c, l, job, refund)
	}
	return f, cmp.Or(err, f.reopen(t, c, l, job))
}

// endCheck releases a checked payout, opens the finding of a failed check, and pays the checker.
func (f *Effects) endCheck(t entryContext, c record.Check, l Lease, job Job, refund repayment) error {
	err := f.endAwaitedCheck(f.pending(t), l)
	if err == nil && c.Result == record.CheckFailed {
		// The damages exceed all that a false accuser could gain together with the tenant.
		err = f.openFinding(t, c, l, refund.byProvider, 2*l.Paid)
	}
	if err != nil {
		return err
	}
	price, err := f.chargeTenant(t, c, l, job)
	if err == nil {
		price, err = priceOfDraw(t, c, job, price)
	}
	if err == nil {
		err = f.payFromFunds(t, c, l, price, refund.byMesh)
	}
	return err
}

func validateCheck(t entryContext, c record.Check, l Lease, job Job) error {
	switch {
	case c.Job != l.Job || c.Provider != l.Provider:
		return rejectf(ErrEntry, "the check and its lease name different jobs or providers")
	case job.Terms.Check == record.Unchecked || l.State == Running:
		return rejectf(ErrEntry, "only an ended lease of a job that allows checks can be checked")
	case l.Checked != 0 && (l.Checked != record.CheckSkipped || c.Order == nil):
		return rejectf(ErrDuplicate, "the lease was already checked: %v", l.Checked)
	case c.Result < record.CheckPassed || c.Result > record.CheckUnproven:
		return rejectf(ErrEntry, "unknown result %d", c.Result)
	case c.Checker == l.Provider:
		return rejectf(ErrEntry, "a provider cannot check its own lease")
	case c.Rerun && !c.Result.Rejects(), c.Result != record.CheckFailed && (c.Fault != 0 || c.Call != nil):
		return rejectf(ErrEntry, "a check with the result %v names no fault and no rerun", c.Result)
	case c.Call != nil && (c.Call.By() != l.Provider || c.Call.Value.Lease != c.Lease || c.Call.Value.Index != c.Fault):
		return rejectf(ErrEntry, "the kernel call must be the provider's statement about this lease and fault")
	case c.Parts > 0 && job.Terms.Check == record.CheckAll:
		return rejectf(ErrEntry, "a job that pays for its checks is checked whole")
	case c.Result == record.CheckUnproven:
		return requireLevel(t, record.LevelEvidence, "a refund for missing evidence")
	case c.Parts > 0:
		return requireLevel(t, record.LevelBilling, "a check of parts")
	}
	return nil
}

// validateOrder verifies that the job's tenant has ordered a check that says so.
func validateOrder(t entryContext, c record.Check, job Job) error {
	if c.Order == nil {
		return nil
	}
	by, errSigner := signer(t, c.Order.By(), t.now)
	tenant, errTenant := AccountOf(t, job.Tenant)
	switch err := cmp.Or(errSigner, errTenant); {
	case err != nil:
		return err
	case by != tenant || c.Order.Value.Job != c.Job:
		return rejectf(ErrAuthor, "the order must be signed by the job's tenant and name the job")
	case c.Order.Value.Expires < t.now:
		return rejectf(ErrClosed, "the order has expired")
	}
	return requireLevel(t, record.LevelBilling, "a check that a tenant has ordered")
}

// A repayment says who paid a refund.
type repayment struct{ byProvider, byMesh record.Amount }

// take moves up to the wanted amount from the first of the accounts that have funds. It returns what each gave.
func (f *Effects) take(s State, want record.Amount, to ID, from ...ID) ([]record.Amount, error) {
	parts := make([]record.Amount, len(from))
	for i, id := range from {
		b, err := s.Balance(id)
		if err != nil {
			return parts, err
		}
		parts[i] = min(want, b.Free())
		want -= parts[i]
		f.move(Post, id, to, parts[i])
	}
	return parts, nil
}

// refund returns a lease's payment to the tenant, as far as funds allow. The mesh adds no more than its own fee, or a
// tenant could drain it with the help of a provider that has withdrawn its earnings.
func (f *Effects) refund(t entryContext, l Lease, job Job) (r repayment, _ error) {
	tenant, errTenant := AccountOf(t, job.Tenant)
	provider, errProvider := AccountOf(t, l.account())
	payee, errPayee := AccountOf(t, l.payee())
	to := ID{Tenant, tenant}
	own, err := f.take(t, l.Paid, to, ID{Provider, payee}, ID{Holdback, provider}, ID{Stake, provider})
	if err = cmp.Or(errTenant, errProvider, errPayee, err); err != nil {
		return r, err
	}
	r.byProvider = own[0] + own[1] + own[2]
	r.byMesh, err = f.returnFee(t, l, to, l.Paid-r.byProvider)
	return r, cmp.Or(err, f.recordLoss(t, provider, own[2], own[1]))
}

// checkerAccount returns the account that is paid for a check.
func checkerAccount(t entryContext, c record.Check) (ID, error) {
	checker, errChecker := AccountOf(t, cmp.Or(c.Checker, t.by))
	to, errPayee := payee(t, checker)
	return ID{Provider, to}, cmp.Or(errChecker, errPayee)
}

// chargeTenant makes a tenant that has asked for a check, in the job or in an order, pay the lease's price again if the
// result is right. It returns what others owe the checker. They owe nothing to a provider that a tenant who wants every
// result checked could have picked.
func (f *Effects) chargeTenant(t entryContext, c record.Check, l Lease, job Job) (record.Amount, error) {
	if c.Result == record.CheckSkipped || c.Result == record.CheckUnproven {
		return 0, nil
	}
	hired, all := c.Checker != record.NodeID{}, job.Terms.Check == record.CheckAll
	if hired {
		f.Parties = append(f.Parties, Party{ID: c.Checker})
	}
	level, err := LevelOf(t)
	// Closing a job refunds its escrow, but a cancellation must not leave a hired checker unpaid.
	owesFromBalance := c.Order != nil || all && hired && level >= record.LevelDelivery
	switch {
	case err != nil:
		return 0, err
	case all && c.Result.Accepts() && !job.Closed():
		to, errPayee := checkerAccount(t, c)
		paid, err := f.take(t, l.Paid, to, ID{Escrow, l.Job})
		job.Paid += paid[0]
		f.JobAfter = &job
		return 0, cmp.Or(errPayee, err)
	case owesFromBalance && c.Result.Accepts():
		to, errPayee := checkerAccount(t, c)
		tenant, errTenant := AccountOf(t, job.Tenant)
		price := l.Paid
		if c.Parts > 0 {
			price /= partialCheckDivisor
		}
		_, err := f.take(t, price, to, ID{Tenant, tenant})
		return 0, cmp.Or(errPayee, errTenant, err)
	case all && hired:
		return 0, nil
	}
	return l.Paid, nil
}

// partialCheckDivisor sets the price of an ordered check of parts, which repeats about that fraction of the work.
const partialCheckDivisor = 20

// reopen lets a task whose result was rejected run again.
func (f *Effects) reopen(s State, c record.Check, l Lease, job Job) error {
	at := Task{l.Job, l.Shard}
	task, err := s.Task(at)
	if err == nil && c.Rerun && !job.Closed() && task.Done && task.Lease == c.Lease {
		task.Done, task.Rejected, job.Done = false, task.Rejected+1, job.Done-1
		f.Task, f.TaskAfter, f.JobAfter = at, &task, &job
	}
	return err
}
