package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

// Limits on the contents of an entry.
const (
	MaxShards  = 100_000
	MaxRetries = 100
	// maxText is the longest free text in a public record, in bytes.
	maxText = 128
	// bidGrace is how long an expired bid can still be used for a lease. It allows for skew between the bidder's
	// clock and ledger time.
	bidGrace record.Millis = 60_000
)

// deposit applies an entry that issues new credits to a party, debiting the mint account.
func deposit(t entryContext, e record.Entry) (Effects, error) {
	d := *e.Deposit
	switch {
	case t.by != t.Mesh().Mint.ID():
		return Effects{}, rejectf(ErrAuthor, "only the mint can deposit")
	case d.Amount == 0 || d.To == record.NodeID{}:
		return Effects{}, rejectf(ErrEntry, "a deposit needs an amount and a receiver")
	case d.External == "" || len(d.External) > maxText:
		return Effects{}, rejectf(ErrEntry, "external reference of %d bytes: want 1 to %d", len(d.External), maxText)
	case d.Purchased:
		if err := requireExchange(t, "a purchase"); err != nil {
			return Effects{}, err
		}
	}
	return issue(t, e)
}

// issue creates the credits of a deposit, which first repay any debt of the receiver.
func issue(t entryContext, e record.Entry) (Effects, error) {
	day, d := Day(t.now), *e.Deposit
	if err := checkIssuable(t.Mesh().Params, d.Amount); err != nil {
		return Effects{}, err
	}
	if used, err := t.Deposited(d.External); err != nil {
		return Effects{}, err
	} else if used {
		return Effects{}, rejectf(ErrDuplicate, "external reference %q was already used by a deposit", d.External)
	}
	sum, err := minted(t, day, e)
	if err != nil {
		return Effects{}, err
	}
	to, err := AccountOf(t, d.To)
	if err != nil {
		return Effects{}, err
	}
	f := Effects{External: d.External, Day: day, Minted: sum, Parties: []Party{{to, Payer}}}
	f.move(Post, ID{Kind: Mint}, ID{Tenant, to}, d.Amount)
	err = cmp.Or(f.collectDebt(f.pending(t), to, 0), f.recordPurchase(t, to, d))
	return f, err
}

// minted returns the total deposited on a day, including this deposit, or an error if the total exceeds the daily
// cap. A deposit that a quorum of keepers approved does not count towards the cap.
func minted(t entryContext, day uint32, e record.Entry) (record.Amount, error) {
	p := t.Mesh().Params
	before, err := t.Minted(day)
	if err != nil || len(e.Approvals) > 0 {
		return before, cmp.Or(err, checkApprovals(t.originalMesh(), e))
	}
	sum, over := add(before, e.Deposit.Amount)
	if over != 0 || sum > p.DailyMint {
		return 0, rejectf(ErrCap, "%v of %v are left today", p.DailyMint-min(before, p.DailyMint), p.DailyMint)
	}
	return sum, nil
}

// openEscrow moves a job's whole budget (MaxTotal) into the job's escrow account. The budget is taken from the tenant
// who signed the job, even if another party submits the entry.
func openEscrow(t entryContext, signed record.Signed[record.Job]) (Effects, error) {
	ref, job := signed.Ref(), signed.Value
	have, err := t.Job(ref)
	if err != nil {
		return Effects{}, err
	}
	if have.Known() {
		return Effects{}, rejectf(ErrDuplicate, "%s already has an escrow", ref.JobID())
	}
	if err := cmp.Or(checkBudget(t.Mesh().Params, job), checkTerms(t.Mesh(), t.now, job), checkStandbys(t, job),
		checkNoRetention(t, job), checkGPUs(t, job), checkFeatures(t, job), checkMode(t, job)); err != nil {
		return Effects{}, err
	}
	tenant := signed.By()
	from, err := signer(t, tenant, t.now)
	if err != nil {
		return Effects{}, err
	}
	f := Effects{
		Job: ref, JobAfter: &Job{Tenant: tenant, Terms: job},
		Parties: []Party{{tenant, Payer}, {job.Delegate, Delegate}},
	}
	f.move(Post, ID{Tenant, from}, ID{Escrow, ref}, job.MaxTotal)
	return f, nil
}

// checkTerms validates the terms of a new job.
func checkTerms(m record.Mesh, now record.Millis, j record.Job) error {
	switch {
	case j.Shards < 1 || j.Shards > MaxShards:
		return rejectf(ErrEntry, "%d shards: want 1 to %d", j.Shards, MaxShards)
	case j.Retries > MaxRetries:
		return rejectf(ErrEntry, "%d retries: want at most %d", j.Retries, MaxRetries)
	case j.Tier < record.Bronze || j.Tier > record.Gold:
		return rejectf(ErrEntry, "unknown %v", j.Tier)
	case j.Body == record.Ref{} || len(j.Nonce) != 16:
		return rejectf(ErrEntry, "a job needs a body and a nonce of 16 bytes")
	case j.Retention < 0 || j.Needs.MaxRTT < 0:
		return rejectf(ErrEntry, "retention and maximum RTT must not be negative")
	case j.Audit > record.AuditNone:
		return rejectf(ErrEntry, "unknown audit mode %d", j.Audit)
	case len(j.Auditors) > 0 && (len(m.Judges(j)) != len(j.Auditors) || len(j.Auditors) < int(m.Quorum)):
		return rejectf(ErrEntry, "auditors require audit mode any and must be at least %d distinct keepers of the mesh",
			max(m.Quorum, 1))
	case j.Needs.Reliability > 1e6:
		return rejectf(ErrEntry, "reliability of %d ppm is above 100 %%", j.Needs.Reliability)
	case len(j.Needs.Region) > maxText || len(j.Needs.Model) > maxText:
		return rejectf(ErrEntry, "region and model are limited to %d bytes", maxText)
	case j.Expires <= now:
		return rejectf(ErrClosed, "the job has already expired")
	}
	if _, ok := m.Gateway(j.Delegate); !ok {
		return rejectf(ErrEntry, "delegate %s is not a gateway of this mesh", j.Delegate.Short())
	}
	return nil
}

// lease applies a Lease entry, which sets aside part of the job's escrow to pay for one attempt at a task.
func lease(t entryContext, signed record.Signed[record.Lease]) (Effects, error) {
	l := signed.Value
	job, err := activeJob(t, l.Job)
	if err != nil {
		return Effects{}, err
	}
	at := Task{l.Job, l.Shard}
	task, err := t.Task(at)
	if err != nil {
		return Effects{}, err
	}
	switch {
	case l.Renews != record.Ref{}:
		if err := checkRenewal(t, job, task, l); err != nil {
			return Effects{}, err
		}
	case t.now > job.Terms.Expires:
		return Effects{}, rejectf(ErrClosed, "the job has expired")
	case job.Cancelled:
		return Effects{}, rejectf(ErrClosed, "the tenant has cancelled the job")
	}
	if err := checkSpender(t, job, signed.By(), "a lease"); err != nil {
		return Effects{}, err
	}
	if err := checkAttempt(job, task, l); err != nil {
		return Effects{}, err
	}
	if err := checkOffer(t.Mesh().Params, job, t.now, l); err != nil {
		return Effects{}, err
	}
	provider := l.Bid.By()
	seller, err := signer(t, provider, t.now)
	if err != nil {
		return Effects{}, err
	}
	paid, err := payee(t, seller)
	if err != nil {
		return Effects{}, err
	}
	job.Open, job.Leases = job.Open+1, job.Leases+1
	under := job.supervisor()
	if signed.By() != under || job.Terms.HasGateway(under) {
		under = record.NodeID{} // The tenant or a gateway that the job names signed, so no delegation is used.
	}
	f := Effects{
		Job: l.Job, JobAfter: &job,
		Task: at, TaskAfter: &TaskState{
			Attempts: l.Attempt, Lease: signed.Ref(), Open: true, Preempted: task.Preempted, Rejected: task.Rejected,
			Moved: task.Moved, Saved: task.Saved,
		},
		Lease: signed.Ref(), LeaseAfter: &Lease{
			Job: l.Job, Shard: l.Shard, Attempt: l.Attempt, Epoch: l.Epoch, Provider: provider,
			Rate: l.Rate, Reserve: l.Reserve, State: Running, Account: zeroIfDefault(seller, provider),
			Payee: zeroIfDefault(paid, seller), Under: under, Rent: l.Rent,
		},
		Parties: append(job.parties(), Party{provider, Seller}),
	}
	f.move(Reserve, ID{Escrow, l.Job}, ID{Provider, paid}, l.Reserve)
	return f, f.useDelegation(t, l, *f.LeaseAfter)
}

// checkRenewal verifies that a lease follows a saved one of the same provider. A renewal starts no task, and pays for
// the work since the snapshot. It is therefore allowed after the job's expiry, and for as long as a cancelled job's
// providers may claim their pay.
func checkRenewal(t entryContext, job Job, task TaskState, l record.Lease) error {
	if !task.Renewable {
		return rejectf(ErrEntry, "only a lease that has ended at a snapshot can be renewed")
	}
	previous, err := t.Lease(task.Lease)
	switch {
	case err != nil:
		return err
	case previous.Provider != l.Bid.By():
		return rejectf(ErrEntry, "a renewed lease must keep its provider")
	case job.Cancelled && t.now >= job.CancelledAt+CancelGrace:
		return rejectf(ErrClosed, "the tenant has cancelled the job")
	}
	return nil
}

// checkSpender verifies that the key may spend the job's escrow. The key must belong to the tenant or to the gateway
// that currently supervises the job.
func checkSpender(t entryContext, job Job, key record.NodeID, what string) error {
	who, err := signer(t, key, t.now)
	if err != nil || supervises(t, job, key) {
		return err
	}
	if tenant, err := AccountOf(t, job.Tenant); err != nil || who == tenant {
		return err
	}
	return rejectf(ErrAuthor, "%s must be signed by the tenant or its delegate", what)
}

// checkAttempt verifies that the lease is for the task's next allowed attempt.
func checkAttempt(job Job, task TaskState, l record.Lease) error {
	switch {
	case l.Shard >= job.Terms.Shards:
		return rejectf(ErrEntry, "shard %d is out of range for %d shards", l.Shard, job.Terms.Shards)
	case l.Epoch != job.Epoch:
		return rejectf(ErrEntry, "the lease has epoch %d, but the job is in epoch %d", l.Epoch, job.Epoch)
	case l.Attempt == 0 || l.Attempt > task.attemptsAllowed(job.Terms):
		return rejectf(ErrEntry, "attempt %d is out of range: %d are allowed",
			l.Attempt, task.attemptsAllowed(job.Terms))
	case l.Attempt <= task.Attempts:
		return rejectf(ErrDuplicate, "attempt %d of shard %d already has a lease", l.Attempt, l.Shard)
	case task.Open:
		return rejectf(ErrEntry, "the last lease of shard %d has not ended", l.Shard)
	case task.Done:
		return rejectf(ErrDuplicate, "shard %d is already complete", l.Shard)
	case l.Attempt != task.Attempts+1:
		return rejectf(ErrEntry, "got attempt %d, want %d", l.Attempt, task.Attempts+1)
	}
	return nil
}

// checkOffer verifies that the lease respects the bid, the job's terms and the mesh's parameters.
func checkOffer(p record.Params, job Job, now record.Millis, l record.Lease) error {
	bid := l.Bid.Value
	switch ceiling := min(job.Terms.MaxPrice, p.Reserve); {
	case bid.Job != l.Job:
		return rejectf(ErrEntry, "the bid is for another job")
	case bid.Expires < now-bidGrace:
		return rejectf(ErrClosed, "the bid has expired")
	case bid.Device.Simulated && !p.AllowSimulated:
		return rejectf(ErrEntry, "simulated devices may not earn in this mesh")
	case len(bid.Device.Model) > maxText || len(bid.Device.Backend) > maxText:
		return rejectf(ErrEntry, "model and backend are limited to %d bytes", maxText)
	case l.Rate > ceiling:
		return rejectf(ErrEntry, "rate %v is above %v", l.Rate, ceiling)
	case l.Reserve == 0 && !p.Team && l.Renews == record.Ref{}: // A renewed run pauses until it gets a top-up.
		return rejectf(ErrEntry, "a lease needs a reserve")
	case l.Rent > p.Rent.For(job.Terms, bid.Device, 1):
		return rejectf(ErrEntry, "the rent is above the mesh's rent for the whole device")
	}
	return nil
}

// cancel prevents further leases for a job. Running leases continue until they end and are paid as usual.
func cancel(t entryContext, c record.Signed[record.Cancel]) (Effects, error) {
	job, err := activeJob(t, c.Value.Job)
	if err != nil {
		return Effects{}, err
	}
	by, err := signer(t, c.By(), t.now)
	if err != nil {
		return Effects{}, err
	}
	tenant, err := AccountOf(t, job.Tenant)
	switch err = cmp.Or(err, checkOperatorsCancel(t, c)); {
	case err != nil:
		return Effects{}, err
	// A gateway that acts for the tenant ends a job with a Close entry instead.
	case by != tenant && c.Value.Reason == "":
		return Effects{}, rejectf(ErrAuthor, "only the tenant can cancel a job")
	case job.Cancelled:
		return Effects{}, rejectf(ErrDuplicate, "%s is already cancelled", c.Value.Job.JobID())
	}
	job.Cancelled = true
	level, err := LevelOf(t)
	if level >= record.LevelFailover { // Keepers that run an older release must store the same state.
		job.CancelledAt = t.now
	}
	return Effects{Job: c.Value.Job, JobAfter: &job, Parties: job.parties()}, err
}

// closeJob ends a job and refunds the rest of its escrow.
func closeJob(t entryContext, c record.Close) (Effects, error) {
	job, err := activeJob(t, c.Job)
	if err != nil {
		return Effects{}, err
	}
	if err := checkSpender(t, job, t.by, "an entry that closes a job"); err != nil {
		return Effects{}, err
	}
	switch {
	case c.Why < record.Finished || c.Why > record.Unaffordable:
		return Effects{}, rejectf(ErrEntry, "unknown reason %d", c.Why)
	}
	f := Effects{Job: c.Job, JobAfter: &job, Parties: job.parties()}
	return f, f.closeEscrow(t, c.Why)
}

// closeEscrow refunds the rest of a job's escrow to the tenant. It takes into account the transfers that this entry
// has already made.
func (f *Effects) closeEscrow(s State, why record.Reason) error {
	job := f.JobAfter
	switch {
	case job.Open > 0:
		return rejectf(ErrEntry, "%d leases have not ended", job.Open)
	case why == record.Finished && job.Done < job.Terms.Shards:
		return rejectf(ErrEntry, "%d of %d tasks have no receipt", job.Terms.Shards-job.Done, job.Terms.Shards)
	}
	escrow := ID{Escrow, f.Job}
	have, err := s.Balance(escrow)
	if err != nil {
		return err
	}
	left := have.CreditsPosted - have.DebitsPosted
	for _, l := range f.Legs {
		if l.Move == Post && l.Debit == escrow {
			left -= min(l.Amount, left)
		}
	}
	to, err := AccountOf(s, job.Tenant)
	if err != nil {
		return err
	}
	job.Why = why
	f.move(Post, escrow, ID{Tenant, to}, left)
	return nil
}

func activeJob(s State, ref record.Ref) (Job, error) {
	job, err := s.Job(ref)
	switch {
	case err != nil:
		return job, err
	case !job.Known():
		return job, rejectf(ErrUnknown, "no job %s", ref.JobID())
	case job.Closed():
		return job, rejectf(ErrClosed, "%s: %v", ref.JobID(), job.Why)
	}
	return job, nil
}

// runningLease returns a lease and its job, or an error if the lease has ended.
func runningLease(s State, ref record.Ref) (Lease, Job, error) {
	l, err := s.Lease(ref)
	switch {
	case err != nil:
		return l, Job{}, err
	case l.State == 0:
		return l, Job{}, rejectf(ErrUnknown, "no lease %s", ref)
	case l.State != Running:
		return l, Job{}, rejectf(ErrDuplicate, "the lease has ended: %v", l.State)
	}
	job, err := activeJob(s, l.Job)
	return l, job, err
}
