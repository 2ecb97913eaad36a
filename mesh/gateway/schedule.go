package gateway

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/wire"
)

const (
	// maxQueuedTasks is the maximum number of one job's tasks that are in the market's queue at a time. The job's
	// waiting tasks are requeued whenever one task ends, so without a limit a very large job would delay other
	// tenants.
	maxQueuedTasks = 256
	// maxRefused is how many times in a row the ledger may reject a job's entries before the job fails. With backoff,
	// this takes about 30 seconds.
	maxRefused = 6

	// waitNoticeDelay is how long a task waits before the job's watchers are told the reason, in ms.
	waitNoticeDelay = 2_000
	// bodyDelay is how long the gateway waits for the body of a job that it found in the ledger, in ms. The body may
	// still be uploading.
	bodyDelay = 30_000
)

// scheduleAll schedules every supervised job. This picks up expired timers and jobs that were read from the ledger.
func (g *Gateway) scheduleAll() {
	jobs := g.jobs.withRole(roleSupervisor)
	// Schedule the oldest jobs first, so that they get first pick of the nodes that their tenant owns.
	slices.SortFunc(jobs, func(x, y *job) int { return cmp.Compare(x.seen, y.seen) })
	for _, j := range jobs {
		j.mu.Lock()
		g.scheduleLocked(j)
		j.mu.Unlock()
	}
	g.keepStandbyStates()
	g.fleet.Wake()
}

// scheduleLocked queues a job's waiting tasks in the market, reattaches to its unsupervised leases, and closes the
// job when nothing is left to do.
func (g *Gateway) scheduleLocked(j *job) {
	now := g.env.Now()
	if now < j.failure.retryAt {
		return
	}
	if j.state == loading {
		g.loadLocked(j, now)
	}
	if j.state != active {
		return
	}
	g.enforceBansLocked(j)
	g.endIfUnattendedLocked(j, now)
	g.endIfRefutedLocked(j)
	hasState := g.keepStateLocked(j)
	if g.isSuspendedLocked(j) {
		// The leases stay open, because ending them would use up a retry.
		for _, l := range j.runningLocked() {
			g.fleet.SetPaused(l.Ref(), true)
		}
		return
	}
	for _, l := range j.runningLocked() {
		// Resume any lease that no goroutine is supervising. This happens after a restart, or if the ledger rejected
		// the entry that should have ended the lease.
		if j.attempts[l.Value.Shard] == nil {
			g.fleet.SetPaused(l.Ref(), false)
			g.resumeLocked(j, l)
		}
	}
	j.endRanksLocked()
	why, over := j.plan.End(now)
	if j.failure.refusals > maxRefused && j.plan.Live() == 0 {
		why, over = record.GivenUp, true
	}
	if over && j.failure.isLost {
		why = record.GivenUp
	}
	if over && len(j.attempts)+len(j.disputed) == 0 {
		g.closeLocked(j, why)
		return
	}
	if !hasState {
		return
	}
	tasks := g.waitingLocked(j, now)
	g.placeLocked(j, tasks)
	if len(tasks) > 0 && now > tasks[0].Since+waitNoticeDelay {
		g.notifyWaitingLocked(j, tasks, "")
	}
}

// isSuspendedLocked reports whether a job waits for a watcher; see Config.Suspended. A job that is cancelled or has
// expired does not, so that it is closed and refunded.
func (g *Gateway) isSuspendedLocked(j *job) bool {
	return !j.feed.watched && slices.Contains(g.cfg.Suspended, j.ref) &&
		!j.plan.Cancelled() && g.env.Now() < j.signed.Value.Expires
}

// loadLocked loads a job's body and snapshots from disk, and makes the job active unless the body may still arrive.
func (g *Gateway) loadLocked(j *job, now record.Millis) {
	switch err := g.loadBodyLocked(j); {
	case err == nil:
	case g.isOrphan(j):
		j.abortLocked(wire.Refuse(wire.NotFound, "the job's data was lost with its gateway; submit it again"))
		j.failure.isLost = true
	case now < j.seen+bodyDelay:
		g.offerUnloadedLocked(j, now)
		return
	default:
		g.env.Log.Warn("job body is missing", "job", j.ref.JobID(), "err", err)
		j.abortLocked(wire.Refuse(wire.NotFound, "the job's body is no longer on this gateway; submit it again"))
	}
	g.loadSnapshotsLocked(j)
	j.feed.attended = now
	j.onLocked(evLoaded)
}

// enforceBansLocked ends a job whose tenant or module has been banned since its admission.
func (g *Gateway) enforceBansLocked(j *job) {
	if j.plan.Cancelled() {
		return
	}
	if ban, banned := errors.AsType[*wire.Error](g.fleet.CheckJob(j.signed.By(), j.body.Module)); banned {
		j.abortLocked(ban)
		g.fleet.Drop(j.ref)
	}
}

// endIfUnattendedLocked ends a job whose client has gone; see wire.AttendedLabel.
func (g *Gateway) endIfUnattendedLocked(j *job, now record.Millis) {
	switch {
	case j.body.Labels[wire.AttendedLabel] == "" || j.plan.Cancelled():
	case j.feed.attended == 0 || len(j.feed.subscribers) > 0:
		j.feed.attended = now
	case (now - j.feed.attended).Duration() > wire.MaxUnattended:
		j.abortLocked(wire.Refuse(wire.NotFound, "the job was ended because the program that used it has gone"))
		g.fleet.Drop(j.ref)
	}
}

// abortLocked cancels the job locally and records the cause. Unlike a tenant's cancellation, it writes no ledger
// entry.
func (j *job) abortLocked(cause *wire.Error) {
	j.plan.Cancel()
	j.failure.cause = cause
}

// backOffLocked delays a job after the ledger rejected one of its entries, with exponential backoff from 500 ms.
func (g *Gateway) backOffLocked(j *job, err error) {
	now, t := g.env.Now(), &j.failure
	if now < t.retryAt || j.endedLocked() {
		return // already backing off; concurrent rejections count once
	}
	t.retryAt = now + 500<<min(t.refusals, 8)
	if t.refusals++; t.cause == nil && t.refusals > maxRefused {
		t.cause = wire.Refuse(wire.Internal, "the ledger refuses the job's entries: "+err.Error())
	}
	g.fleet.Drop(j.ref)
}

// closeLocked writes the job's Close entry in the background. That entry refunds the rest of the escrow.
func (g *Gateway) closeLocked(j *job, why record.Reason) {
	cause := j.causeLocked(why)
	j.failure.cause = cause
	j.onLocked(evFinished)
	g.fleet.Drop(j.ref)
	unfinished := j.snapshotsLocked()
	if j.plan.HasOverslept(g.env.Now()) { // Its snapshot has had its retention.
		unfinished = nil
	}
	state, hasState := unfinished[0]
	keepsState := hasState && why == record.Expired && j.signed.Value.IsDurable() && j.signed.Value.KeepsOnlyCopies()
	body := j.body
	g.env.Work.Go(func(ctx context.Context) {
		g.storage.KeepSnapshots(j.signed, unfinished)
		if keepsState {
			g.storage.KeepFinalState(j.signed, body, state.Snapshot)
		}
		err := g.env.Ledger.Write(ctx, record.Entry{
			Kind: record.TypeClose, Stream: j.ref, Idem: follower.Idem("close", j.ref),
			Close: &record.Close{Job: j.ref, Why: why, Detail: g.storage.StoreCause(j.signed, cause)},
		})
		j.mu.Lock()
		defer j.mu.Unlock()
		if ctx.Err() == nil && j.onLocked(evCloseFailed) {
			g.env.Log.Error("close", "job", j.ref.JobID(), "err", err)
			g.backOffLocked(j, errors.Join(err, errors.New("the job could not be closed")))
		}
	})
}

// cancel cancels a job for its tenant. Running tasks are stopped and paid for their work so far, and waiting tasks
// are dropped. The cancellation is written to the ledger first, so that the job does not resume after a restart.
func (g *Gateway) cancel(ctx context.Context, _ wire.Caller, q wire.CancelRequest) (wire.Ack, error) {
	return g.cancelWithKey(ctx, q, follower.Idem("cancel", q.Cancel.Value.Job))
}

// stopJob ends a job for its tenant, and the job counts as a success. Its tasks are stopped and paid as in cancel.
func (g *Gateway) stopJob(ctx context.Context, _ wire.Caller, q wire.CancelRequest) (wire.Ack, error) {
	return g.cancelWithKey(ctx, q, stopKey(q.Cancel.Value.Job))
}

// stopKey returns the idempotency key that marks a Cancel entry as a stop. The ledger treats both alike, so gateways
// and keepers of every release accept the entry.
func stopKey(job record.Ref) record.Ref { return follower.Idem("stop", job) }

// cancelWithKey writes a tenant's cancellation to the ledger under an idempotency key, which tells a stop from a plain
// cancellation, and then has the scheduler act on it. A job that no gateway has admitted is closed instead.
func (g *Gateway) cancelWithKey(ctx context.Context, q wire.CancelRequest, key record.Ref) (wire.Ack, error) {
	ref := q.Cancel.Value.Job
	j, err := g.findCurrent(ctx, ref)
	if err != nil {
		return wire.Ack{}, err
	}
	switch _, remote := g.supervisorOf(j); {
	case !g.mayCancel(j, q.Cancel):
		return wire.Ack{}, wire.Refuse(wire.Denied, "cancel: not signed by the job's tenant")
	// No gateway admitted the job, so none would close it.
	case g.jobs.get(ref) == nil && !remote && j.info().Ended == 0:
		return wire.Ack{}, g.env.Ledger.Write(ctx, record.Entry{
			Kind: record.TypeClose, Stream: ref, Idem: follower.Idem("close", ref),
			Close: &record.Close{Job: ref, Why: record.ByTenant},
		})
	case j.stopping():
		return wire.Ack{}, nil
	}
	ctx, stop := context.WithTimeoutCause(ctx, env.ProviderTimeout, &wire.Error{Code: wire.Unavailable,
		Text: "cancel: the ledger is unavailable, so the job is still running", Next: "try again"})
	defer stop()
	defer j.suspendAwards()()
	if err := j.awaitLeases(ctx); err != nil {
		return wire.Ack{}, err
	}
	err = g.env.Ledger.Write(ctx, record.Entry{
		Kind: record.TypeCancel, Stream: ref, Idem: key, Cancel: &q.Cancel,
	})
	if err != nil && !j.stopping() { // the write also fails if the job has ended in the meantime
		return wire.Ack{}, err
	}
	if j = g.jobs.get(ref); j != nil {
		j.mu.Lock()
		defer j.mu.Unlock()
		g.scheduleLocked(j)
	}
	return wire.Ack{}, nil
}

// suspendAwards keeps the job's waiting tasks from starting until resume is called.
func (j *job) suspendAwards() (resume func()) {
	add := func(n int) {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.placement.cancelling += n
	}
	add(1)
	return func() { add(-1) }
}

// awaitLeases waits until the lease of every started task is in the ledger. The ledger accepts no lease of a cancelled
// job, so a cancellation that overtook one would leave its provider unpaid.
func (j *job) awaitLeases(ctx context.Context) error {
	for j.hasUnwrittenLease() {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(leaseLogDelay / 5):
		}
	}
	return nil
}

func (j *job) hasUnwrittenLease() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	for shard, a := range j.attempts {
		if !j.endedLocked() && j.plan.Tasks[shard].Attempt < a.Lease.Value.Attempt {
			return true
		}
	}
	return false
}
