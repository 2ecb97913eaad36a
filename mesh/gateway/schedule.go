package gateway

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

const (
	// window is how many tasks of one job the market knows at once. It would hear of all of them
	// again whenever one ends, while other tenants wait.
	window = 256
	// maxRefused is how many refusals of the ledger in a row end a job: half a minute's.
	maxRefused = 6

	waitNoticeDelay = 2_000  // ms that a task waits before those who watch hear why
	bodyDelay       = 30_000 // ms that a job of the log waits for its body, which may be on its way
)

// review looks after the jobs that wait for a time to come, or that the log has brought.
func (g *Gateway) review() {
	jobs := g.jobs.with(supervising)
	slices.SortFunc(jobs, func(x, y *job) int { return cmp.Compare(x.seen, y.seen) }) // tenants' own nodes serve them in this order
	for _, j := range jobs {
		j.mu.Lock()
		g.scheduleLocked(j)
		j.mu.Unlock()
	}
	g.market.wake()
}

// scheduleLocked tells the market which tasks of a job wait, takes up leases that nobody sees
// through, and closes a job that has nothing left.
func (g *Gateway) scheduleLocked(j *job) {
	now := g.now()
	if j.roleLocked(g.log.self) != supervising || j.stage == closing || now < j.trouble.retryAt || !g.startLocked(j, now) {
		return
	}
	for _, l := range j.runningLocked() {
		if j.attempts[l.Value.Shard] == nil { // from before a restart, or the log did not take its end
			g.resumeLocked(j, l)
		}
	}
	why, over := j.state.End(now)
	if j.trouble.refusals > maxRefused && j.state.Live() == 0 {
		why, over = record.GivenUp, true
	}
	if over && len(j.attempts) == 0 {
		g.closeLocked(j, why)
		return
	}
	tasks := g.waitingLocked(j, now)
	g.placeLocked(j, tasks, now)
	if len(tasks) > 0 && now > tasks[0].Since+waitNoticeDelay {
		g.tellWaitingLocked(j, tasks[0])
	}
}

// startLocked goes on with a job from what is on disk, unless it has started, and reports
// whether it has then.
func (g *Gateway) startLocked(j *job, now record.Millis) bool {
	if j.stage != unstarted {
		return true
	}
	if err := g.loadBodyLocked(j); err != nil {
		if now < j.seen+bodyDelay {
			return false
		}
		g.cfg.Log.Warn("a job's body is gone", "job", j.ref.JobID(), "err", err)
		j.abortLocked(wire.Refuse(wire.NotFound, "the job's body is no longer on this gateway; submit it again"))
	}
	g.loadSavedStatesLocked(j)
	j.stage = started
	return true
}

// abortLocked notes that no more of the job is wanted, and why: it is not the tenant's
// wish, which is an entry.
func (j *job) abortLocked(cause *wire.Error) {
	j.state.Cancel()
	j.trouble.cause = cause
}

// backOffLocked lets a job rest after the ledger refused an entry of it: half a second,
// doubled each time.
func (g *Gateway) backOffLocked(j *job, err error) {
	now, t := g.now(), &j.trouble
	if now < t.retryAt || j.endedLocked() {
		return // of the same moment
	}
	t.retryAt = now + 500<<min(t.refusals, 8)
	if t.refusals++; t.cause == nil && t.refusals > maxRefused {
		t.cause = wire.Refuse(wire.Internal, "the ledger refuses the job's entries: "+err.Error())
	}
	g.market.drop(j.ref)
}

// closeLocked has what is left of the escrow refunded.
func (g *Gateway) closeLocked(j *job, why record.Reason) {
	cause := j.causeLocked(why)
	j.stage, j.trouble.cause = closing, cause
	g.market.drop(j.ref)
	g.work.Go(func(ctx context.Context) {
		err := g.log.write(ctx, record.Entry{Kind: record.TypeClose, Stream: j.ref, Idem: idem("close", j.ref),
			Close: &record.Close{Job: j.ref, Why: why, Detail: g.keepCause(j, cause)}})
		j.mu.Lock()
		defer j.mu.Unlock()
		if !j.endedLocked() && j.stage == closing && ctx.Err() == nil {
			g.cfg.Log.Error("close", "job", j.ref.JobID(), "err", err)
			j.stage = started
			g.backOffLocked(j, errors.Join(err, errors.New("it is not closed")))
		}
	})
}

// cancel ends a job for its tenant: what runs is stopped and paid as far as it came,
// what waits is dropped. It stands in the log first, for a stop that a restart forgot
// would let the job go on.
func (g *Gateway) cancel(ctx context.Context, _ wire.Caller, q wire.CancelRequest) (wire.Ack, error) {
	ref := q.Cancel.Value.Job
	j, err := g.find(ctx, ref)
	switch {
	case err != nil:
		return wire.Ack{}, err
	case q.Cancel.By() != j.signed.By():
		return wire.Ack{}, wire.Refuse(wire.Denied, "cancel: signed by another than the job's tenant")
	case g.jobs.get(ref) == nil && j.info().Ended == 0: // no gateway has admitted it, so none would end it
		return wire.Ack{}, g.log.write(ctx, record.Entry{Kind: record.TypeClose, Stream: ref, Idem: idem("close", ref), Close: &record.Close{Job: ref, Why: record.ByTenant}})
	case j.unwanted():
		return wire.Ack{}, nil
	}
	ctx, stop := context.WithTimeoutCause(ctx, providerTimeout, &wire.Error{Code: wire.Unavailable,
		Text: "cancel: the ledger does not answer, and the job goes on", Next: "try again"})
	defer stop()
	err = g.log.write(ctx, record.Entry{Kind: record.TypeCancel, Stream: ref, Idem: idem("cancel", ref), Cancel: &q.Cancel})
	if err != nil && !j.unwanted() { // it may have ended meanwhile
		return wire.Ack{}, err
	}
	if j = g.jobs.get(ref); j != nil {
		j.mu.Lock()
		defer j.mu.Unlock()
		g.scheduleLocked(j)
	}
	return wire.Ack{}, nil
}

// preempt lets runs make room where the market wants it for tasks of better tiers that wait, and
// where their window closes.
func (g *Gateway) preempt() {
	var runs []market.Run
	attempts := map[record.Ref]*attempt{}
	for _, j := range g.jobs.with(supervising) {
		j.mu.Lock()
		for _, a := range j.attempts {
			if t, ok := a.taskLocked(); ok && !j.state.Cancelled() {
				attempts[t.Lease] = a
				runs = append(runs, market.Run{Lease: t.Lease, Node: t.Node, Tier: a.terms.Tier, Opened: j.logged.created, Since: t.Since,
					Preempted: t.Preempted, Most: a.terms.Preemptions, Saved: a.snapshotLocked() != nil, Leaving: a.leaveBy.Load() != 0})
			}
		}
		j.mu.Unlock()
	}
	for i, r := range runs {
		if left := g.timeLeft(r); left > 0 && left <= closingNotice && !r.Leaving && r.Preempted < r.Most {
			runs[i].Leaving = true
			g.giveNotice(attempts[r.Lease], max(left-closingMargin, 1))
		}
	}
	g.market.use(func(b *market.Book) { runs = b.Preempt(g.now(), runs) })
	for _, r := range runs {
		g.giveNotice(attempts[r.Lease], market.Notice(r.Tier))
	}
}

const (
	closingNotice = 32_000 // ms before its window closes that a run hears of it
	closingMargin = 2_000  // ms before then that it is to be gone
)

// timeLeft is how long a run may still stay, where it gains by knowing: one that cannot be saved
// may as well run to the last moment, unless that is a reservation's, which would count against its node.
func (g *Gateway) timeLeft(r market.Run) record.Millis {
	now := g.now()
	until := g.bookings.heldUntil(r.Node, now)
	if until == 0 && r.Saved {
		g.market.use(func(b *market.Book) { until = b.Closing(now, r.Node) })
	}
	return until - now
}

func (g *Gateway) giveNotice(a *attempt, notice record.Millis) {
	a.leaveBy.Store(int64(g.now() + notice))
	g.work.Go(func(ctx context.Context) {
		if err := g.stop(ctx, a.lease, notice); err != nil { // it is asked again, or another
			a.leaveBy.Store(0)
		}
	})
}
