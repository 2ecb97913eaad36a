package gateway

import (
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/plan"
	"idlemesh/mesh/wire"
)

// The apply method updates the gateway's state with the next ledger entry. It handles old and new entries from all
// authors. No other code changes the job, task and lease state that comes from the ledger.
func (g *Gateway) apply(e entry) {
	g.market.apply(e, g.cfg.Mesh.Params)
	g.applyEvidence(e)
	g.bookings.apply(e)
	g.applyChecks(e)
	if e.Job != nil {
		g.storage.claimBody(*e.Job)
	}
	if e.Own != nil && e.Own.Node == nil {
		g.admitted.Clear()
	}
	if e.Upgrade != nil {
		g.upgradedTo.Store(uint32(e.Upgrade.Level))
	}
	if e.Membership != nil {
		for _, x := range e.Membership.Gateways {
			g.listed.Store(x.Key.ID(), true)
		}
	}
	j := g.jobOf(e)
	if j == nil {
		return
	}
	now := e.time
	select {
	case <-g.ready:
		now = g.now()
	default:
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if ended := j.endedLocked(); !g.applyToJobLocked(j, e, now) || ended && e.Check != nil {
		return
	}
	role := j.roleLocked(g.log.self)
	g.reactLocked(j, e)
	if role != supervising || j.state.Cancelled() {
		g.market.drop(j.ref)
	}
	g.jobs.assign(j, role, now)
}

// reactLocked updates the state outside a job after an entry has changed the job.
func (g *Gateway) reactLocked(j *job, e entry) {
	terms := j.signed.Value
	mine := j.logged.supervisor == g.log.self
	g.restoreDataLocked(j, e)
	g.queueChecksLocked(j, e)
	switch {
	case e.Delegate != nil && !e.own && j.vouched:
		_ = g.loadBodyLocked(j) // After a restart the body is here. Otherwise the tenant is about to send it.
	case e.Adopt != nil:
		g.handOverLocked(j)
	case e.Lease != nil:
		g.jobs.beginLease(j, e)
		if mine {
			g.storage.allowOutputs(e.Lease.Value.Bid.By(), terms, g.now())
			g.market.observe(e)
		}
	case e.Settle != nil:
		begin := g.jobs.endLease(e.Settle.Receipt.Value.Lease)
		g.market.observe(begin, e)
		g.market.recordRun(j.signed.By(), e.time-begin.time, e.Settle.Receipt.Value)
	case e.Cut != nil:
		g.market.observe(g.jobs.endLease(e.Cut.Lease), e)
	// Skip a job that this process has not started yet. Its tasks are stopped later, when the gateway reconnects to
	// their providers.
	case e.Cancel != nil && j.stage != unstarted:
		for _, l := range j.runningLocked() {
			g.halt(l)
		}
	}
}

// jobOf returns the job that a ledger entry refers to. It does not rely on the entry's Stream field. Jobs that no
// gateway has admitted are not tracked, so that they cannot use up memory.
func (g *Gateway) jobOf(e entry) *job {
	switch {
	case e.Job != nil:
		if g.everGateway(e.by) {
			j := newJob(*e.Job, g.now())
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
func (g *Gateway) applyToJobLocked(j *job, e entry, now record.Millis) bool {
	if e.Delegate != nil && e.Delegate.Gateway == g.log.self {
		j.logged.delegation = e.index
		return true
	}
	if j.state.Apply(e.time, e.Entry) != nil {
		return false
	}
	if e.Check != nil {
		j.recordCheckLocked(e, now)
		return true
	}
	switch {
	case e.Job != nil:
		j.logged.index, j.logged.created, j.logged.supervisor = e.index, e.time, e.Job.Value.Delegate
		j.feed.record(now, wire.JobEvent{Kind: wire.Opened, Price: e.Job.Value.MaxTotal, Entry: e.index})
	case e.Adopt != nil:
		j.logged.supervisor, j.logged.adopted, j.stage = e.by, e.time, unstarted
	case e.Lease != nil:
		l := e.Lease.Value
		j.tasks[l.Shard], j.failure.refusals = task{snapshot: j.tasks[l.Shard].snapshot}, 0
		j.feed.record(now, wire.JobEvent{Kind: wire.Leased, Shard: l.Shard, Attempt: l.Attempt, Node: l.Bid.By(),
			Device: &l.Bid.Value.Device,
			Rate:   l.Rate, RTT: g.rttForLocked(j, l.Bid.By())})
	case e.Settle != nil && !e.Settle.Receipt.Value.End.Paid(): // The task keeps its snapshot for the next attempt.
		r := &e.Settle.Receipt
		j.feed.record(now, wire.JobEvent{Kind: wire.Lost, Shard: r.Value.Shard, Attempt: r.Value.Attempt, Node: r.By()})
	case e.Settle != nil:
		r := &e.Settle.Receipt
		t := &j.tasks[r.Value.Shard]
		t.receipt, t.settledAt, t.snapshot = r, e.index, nil
		j.feed.record(now,
			wire.JobEvent{Kind: wire.Settled, Shard: r.Value.Shard, Attempt: r.Value.Attempt, Node: r.By(), Receipt: r,
				Price: e.Settle.Voucher.Value.Amount, Entry: e.index})
		if e.Settle.Drawn {
			j.feed.record(now, wire.JobEvent{Kind: wire.Checking, Shard: r.Value.Shard, Attempt: r.Value.Attempt})
		}
	case e.Cut != nil:
		i := slices.IndexFunc(j.state.Tasks, func(t plan.Task) bool { return t.Lease == e.Cut.Lease })
		lost := wire.JobEvent{
			Kind: wire.Lost, Shard: uint32(i), Attempt: j.state.Tasks[i].Attempt, Node: j.state.Tasks[i].Node,
		}
		if e.Cut.Preempted {
			lost.Kind = wire.Preempted
		}
		j.feed.record(now, lost)
	// Trust the entry's Detail field only if a gateway wrote the entry. The field refers to a stored error
	// message, so a tenant could otherwise use it to read the error of another tenant's job.
	case e.Close != nil && j.failure.cause == nil && (e.by == g.log.self || j.signed.Value.HasGateway(e.by)):
		j.failure.cause = g.readCause(e.Close.Detail)
	}
	if j.endedLocked() {
		j.logged.ended, j.body = e.time, summary(j.body)
		j.feed.record(now, wire.JobEvent{
			Kind: wire.Ended, Reason: j.state.Closed, Price: j.state.Spent, Err: j.failure.cause,
		})
	}
	j.logged.ours = j.logged.ours || j.usesLocked(g.log.self)
	return true
}
