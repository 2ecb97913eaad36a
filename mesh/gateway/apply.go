package gateway

import (
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/verifier"
	"idlemesh/mesh/internal/plan"
	"idlemesh/mesh/wire"
)

// apply updates the gateway's state with the next ledger entry. It handles old and new entries from all
// authors. No other code changes the job, task and lease state that comes from the ledger.
func (g *Gateway) apply(e follower.Entry) {
	g.fleet.Apply(e)
	g.reservations.Apply(e)
	g.verifier.Apply(e)
	g.storage.Apply(e)
	g.countCheck(e)
	j := g.jobOf(e)
	if j == nil {
		return
	}
	now := e.Time
	if g.env.IsReady() {
		now = g.env.Now()
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	was := j.state
	if !g.applyToJobLocked(j, e, now) || was == ended && e.Check != nil {
		return
	}
	if was.supervised() && j.endedLocked() {
		g.countEnd(j.plan.Closed)
	}
	g.reactLocked(j, e)
	if !j.state.supervised() {
		g.backlogs.dropLocked(j)
	}
	if !j.state.supervised() || j.plan.Cancelled() {
		g.fleet.Drop(j.ref)
	}
	g.jobs.assign(j, j.roleLocked(), now)
	g.updateBacklogLocked(j)
}

// reactLocked updates the state outside a job after an entry has changed the job.
func (g *Gateway) reactLocked(j *job, e follower.Entry) {
	g.restoreDataLocked(j, e)
	g.retainer.applyLocked(j, e)
	g.queueChecksLocked(j, e)
	g.keepStateLocked(j) // This deletes the previous snapshot, unless a check now holds it.
	switch {
	case e.Delegate != nil && !e.Local && j.vouched:
		_ = g.loadBodyLocked(j) // After a restart the body is here. Otherwise the tenant is about to send it.
	case e.Adopt != nil:
		g.handOverLocked(j)
	case e.Check != nil && e.Check.Result.Rejects():
		g.env.Work.Go(func(context.Context) { g.storage.DiscardSnapshot(j.signed, e.Check.Lease) })
	case e.Lease != nil:
		g.jobs.beginLease(j, e)
		g.fleet.CountLease(j.signed.By(), e)
		if j.state.supervised() {
			g.storage.AllowOutputs(e.Lease.Value.Bid.By(), j.signed.Value)
			g.fleet.LeaseBegan(e)
		}
	case e.Settle != nil:
		g.fleet.LeaseEnded(j.signed.By(), g.jobs.endLease(e.Settle.Receipt.Value.Lease), e)
	case e.Cut != nil:
		j.calls.noteLoss()
		began := g.jobs.endLease(e.Cut.Lease)
		g.fleet.LeaseEnded(j.signed.By(), began, e)
		if began.Lease != nil && e.By == g.env.ID && g.env.IsReady() {
			g.verifier.Unbilled(verifier.Task{Job: j.signed, Lease: *began.Lease})
		}
	// Skip a job that this process has not started yet. Its tasks are stopped later, when the gateway reconnects to
	// their providers.
	case e.Cancel != nil && j.startedLocked():
		for _, l := range j.runningLocked() {
			g.halt(l)
		}
	}
}

// jobOf returns the job that a ledger entry refers to. It does not rely on the entry's Stream field. Jobs that no
// gateway has admitted are not tracked, so that they cannot use up memory.
func (g *Gateway) jobOf(e follower.Entry) *job {
	switch {
	case e.Job != nil:
		if g.env.EverGateway(e.By) {
			j := newJob(*e.Job, g.env.Now())
			j.vouched = true
			return j
		}
	case e.Lease != nil:
		return g.jobs.get(e.Lease.Value.Job)
	case e.Voucher != nil:
		return g.jobs.ofLease(e.Voucher.Value.Lease)
	case e.Settle != nil:
		return g.jobs.get(e.Settle.Receipt.Value.Job)
	case e.Cut != nil:
		return g.jobs.ofLease(e.Cut.Lease)
	case e.Close != nil:
		return g.jobs.get(e.Close.Job)
	case e.Cancel != nil:
		return g.jobs.get(e.Cancel.Value.Job)
	case e.TopUp != nil:
		return g.jobs.get(e.TopUp.Job)
	case e.Delegate != nil:
		return g.jobs.get(e.Delegate.Job)
	case e.Adopt != nil:
		return g.jobs.get(e.Adopt.Job)
	case e.Check != nil:
		return g.jobs.get(e.Check.Job)
	}
	return nil
}

// applyToJobLocked is the part of apply that modifies only j. It reports whether the entry changed the job.
func (g *Gateway) applyToJobLocked(j *job, e follower.Entry, now record.Millis) bool {
	if e.Delegate != nil && e.Delegate.Gateway == g.env.ID {
		j.logged.delegation = e.Index
		j.onLocked(evNamed)
		return true
	}
	if j.plan.Apply(e.Time, e.Entry) != nil {
		return false
	}
	attempt := func(shard uint32) uint32 { return j.plan.Tasks[shard].Runs() }
	switch {
	case e.Check != nil:
		j.recordCheckLocked(e, now)
		return true
	case e.Job != nil:
		j.logged.index, j.logged.created, j.logged.supervisor = e.Index, e.Time, e.Job.Value.Delegate
		j.feed.record(now, wire.JobEvent{Kind: wire.Opened, Price: e.Job.Value.MaxTotal, Entry: e.Index})
	case e.Cancel != nil:
		j.logged.stopped = e.Idem == stopKey(j.ref)
		j.logged.operatorsReason = e.Cancel.Value.Reason
	case e.Adopt != nil:
		j.logged.supervisor, j.logged.adopted = e.By, e.Time
	case e.Lease != nil && e.Lease.Value.Renews != record.Ref{}: // The tenant sees one run.
		j.tasks[0].vouched = 0
	case e.Settle != nil && e.Settle.Receipt.Value.End == record.Saved && !e.Settle.Excused():
	case e.Lease != nil:
		l := e.Lease.Value
		was := j.tasks[l.Shard]
		j.tasks[l.Shard], j.failure.refusals = task{snapshot: was.snapshot, slow: was.slow}, 0
		j.feed.record(now, wire.JobEvent{Kind: wire.Leased, Shard: l.Shard, Attempt: attempt(l.Shard),
			Node: l.Bid.By(), Device: &l.Bid.Value.Device,
			Rate: l.Rate, RTT: g.rttForLocked(j, l.Bid.By())})
	case e.Settle != nil && !e.Settle.Receipt.Value.End.Paid(): // The task keeps its snapshot for the next attempt.
		r := &e.Settle.Receipt
		lost := wire.JobEvent{Kind: wire.Lost, Shard: r.Value.Shard, Attempt: attempt(r.Value.Shard), Node: r.By()}
		if e.Settle.Preempted {
			lost.Kind = wire.Preempted
		}
		j.feed.record(now, lost)
	case e.Settle != nil:
		r := &e.Settle.Receipt
		t := &j.tasks[r.Value.Shard]
		t.receipt, t.settledAt = r, e.Index
		if r.Value.ExitCode() == 0 {
			t.snapshot = nil
		}
		j.feed.record(now,
			wire.JobEvent{Kind: wire.Settled, Shard: r.Value.Shard, Attempt: attempt(r.Value.Shard), Node: r.By(),
				Receipt: r, Price: e.Settle.Voucher.Value.Amount, Entry: e.Index})
		if e.Settle.Drawn {
			j.feed.record(now, wire.JobEvent{Kind: wire.Checking, Shard: r.Value.Shard, Attempt: attempt(r.Value.Shard)})
		}
	case e.Cut != nil:
		i := slices.IndexFunc(j.plan.Tasks, func(t plan.Task) bool { return t.Lease == e.Cut.Lease })
		lost := wire.JobEvent{
			Kind: wire.Lost, Shard: uint32(i), Attempt: attempt(uint32(i)), Node: j.plan.Tasks[i].Node,
		}
		if e.Cut.Preempted {
			lost.Kind = wire.Preempted
		}
		j.feed.record(now, lost)
	// Trust the entry's Detail field only if a gateway wrote the entry. The field refers to a stored error
	// message, so a tenant could otherwise use it to read the error of another tenant's job.
	case e.Close != nil && j.failure.cause == nil && (e.By == g.env.ID || j.signed.Value.HasGateway(e.By)):
		j.failure.cause = g.storage.ReadCause(e.Close.Detail)
	}
	j.logged.ours = j.logged.ours || j.usesLocked(g.env.ID)
	j.onLocked(g.eventOfLocked(j, e))
	if j.endedLocked() {
		j.logged.ended, j.body = e.Time, summary(j.body)
		j.feed.record(now, wire.JobEvent{
			Kind: wire.Ended, Reason: j.plan.Closed, Price: j.plan.Spent, Err: j.endErrLocked(),
		})
	}
	return true
}

// eventOfLocked returns what an entry that has just been applied means for the job's state.
func (g *Gateway) eventOfLocked(j *job, e follower.Entry) jobEvent {
	switch {
	case j.plan.Closed != 0:
		return evClosed
	case (e.Job != nil || e.Adopt != nil) && j.logged.supervisor == g.env.ID:
		return evAssigned
	case e.Adopt != nil:
		return evReplaced
	case e.Job != nil && j.logged.ours:
		return evNamed
	}
	return evNone
}

// recordCheckLocked withdraws a task's result if a check has made the task run again. It also drops the snapshot of a
// lease whose interim receipt was rejected.
func (j *job) recordCheckLocked(e follower.Entry, now record.Millis) {
	if !e.Check.Result.Rejects() || j.endedLocked() {
		return
	}
	for i := range j.tasks {
		if s := j.tasks[i].snapshot; s != nil && s.Lease == e.Check.Lease {
			j.tasks[i].snapshot = nil
		}
	}
	i := slices.IndexFunc(j.plan.Tasks, func(t plan.Task) bool { return t.Lease == e.Check.Lease })
	if !e.Check.Rerun || i < 0 || j.tasks[i].receipt == nil {
		return
	}
	j.tasks[i] = task{}
	j.feed.record(now, wire.JobEvent{
		Kind: wire.Rejected, Shard: uint32(i), Attempt: j.plan.Tasks[i].Attempt, Node: e.Check.Provider, Entry: e.Index,
	})
}

// queueChecksLocked queues the checks of a job's drawn tasks after an entry that concerns them.
func (g *Gateway) queueChecksLocked(j *job, e follower.Entry) {
	tasks := j.plan.Tasks
	switch {
	case e.Settle != nil && e.Settle.Drawn:
		tasks = tasks[e.Settle.Receipt.Value.Shard:][:1]
	case e.Adopt == nil:
		return
	}
	for _, t := range tasks {
		for _, s := range t.Settlements() {
			if s.Drawn && j.logged.supervisor == g.env.ID {
				g.verifier.Check(j.settledLocked(s))
			} else if s.Drawn {
				g.verifier.Cancel(s.Receipt.Value.Lease)
			}
		}
	}
}

// rttForLocked returns the round trip to a provider from where the job wants to be near, or -1 if it is unknown.
func (g *Gateway) rttForLocked(j *job, id record.NodeID) record.Millis {
	if j.body.Nearby != nil {
		return j.body.Nearby.RTT(id)
	}
	return g.rtts.To(id)
}
