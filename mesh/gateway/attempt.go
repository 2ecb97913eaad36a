package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/gateway/internal/rendezvous"
	"idlemesh/mesh/gateway/internal/storage"
	"idlemesh/mesh/internal/plan"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// leaseLogDelay is how long a task runs before its lease is written to the ledger. A task that finishes sooner saves
// one commit, because its lease is written together with its settlement.
const leaseLogDelay = 50 * time.Millisecond

// An attempt is a lease that this process is supervising. Its goroutine owns all fields that change, except the atomic
// ones and those that name a mutex.
type attempt struct {
	receipt.Run
	job    *job
	begin  record.Millis     // when the lease was created, by this node's clock
	epoch  uint32            // the job's epoch when this process began to supervise the lease
	origin *storage.Snapshot // the snapshot that the run resumed from, if this process chose it
	pool   *rendezvous.Pool  // nil unless this process has started the job as a pool
	// The abandoned context is cancelled by calling abandon, when the job has moved to a later epoch.
	abandoned context.Context
	abandon   context.CancelFunc
	inLedger  chan struct{} // closed if the lease is in the ledger while the run is followed

	state     attemptState
	logged    leaseState
	end       wire.LeaseEvent // the run's last event, from settling or failing on
	saved     wire.LeaseEvent // reports a snapshot that waits for the lease to reach the ledger, or is zero
	err       error           // why the attempt has failed
	lastEvent time.Time       // time of the provider's last event
	limiter   eventLimiter
	payment   paymentState
	progress  progressState
	isRefuted bool // the run has been asked to stop, because it has resumed from a refuted snapshot
	// The hasResponded field is set once this process has had an event from the provider.
	hasResponded bool

	preemptDeadline atomic.Int64 // record.Millis by which the run must stop; zero if it is not being preempted
}

func (g *Gateway) newAttemptLocked(j *job, lease record.Signed[record.Lease]) *attempt {
	now := g.env.Now()
	a := &attempt{Lease: lease, Terms: j.signed.Value, Body: j.body, job: j, begin: now,
		lastEvent: time.Now(), limiter: newEventLimiter(), inLedger: make(chan struct{}),
		payment: paymentState{last: record.Voucher{Lease: lease.Ref(), Epoch: lease.Value.Epoch}, shown: now}}
	a.epoch = j.plan.Epoch
	a.AnySpeed = g.cfg.TrustsOwnSpeed && a.provider() == g.cfg.Key.ID()
	a.abandoned, a.abandon = context.WithCancel(context.Background())
	j.attempts[lease.Value.Shard] = a
	return a
}

func (a *attempt) provider() record.NodeID { return a.Lease.Value.Bid.By() }

func (a *attempt) route() wire.Route { return routeOf(a.Lease) }

func routeOf(l record.Signed[record.Lease]) wire.Route {
	return wire.Route{Lease: record.RunOf(l), Node: l.Value.Bid.By()}
}

func (a *attempt) preempted() bool { return a.preemptDeadline.Load() != 0 }

// task returns the state of the attempt's task according to the ledger. It also reports whether the task
// is still running under this attempt's lease.
func (a *attempt) task() (_ plan.Task, leased bool) {
	a.job.mu.Lock()
	defer a.job.mu.Unlock()
	return a.taskLocked()
}

func (a *attempt) taskLocked() (_ plan.Task, leased bool) {
	t := a.job.plan.Tasks[a.Lease.Value.Shard]
	return t, t.Phase == plan.Leased && t.Lease == a.Lease.Ref()
}

// resumeLocked resumes supervising a lease that is in the ledger but unknown to this process, for example after a
// restart or a takeover. If the lease could never be settled, it is ended with a Cut entry instead. That is the case if
// the job has no standbys and was adopted, or if the job's body, which is needed to verify the receipt, is missing.
func (g *Gateway) resumeLocked(j *job, lease record.Signed[record.Lease]) {
	a := g.newAttemptLocked(j, lease)
	a.logged, a.begin = leaseRecovered, j.plan.Tasks[lease.Value.Shard].Since-env.MaxClockSkew
	a.lastEvent = time.Now().Add(env.ReconnectWait - env.ProviderTimeout)
	if j.signed.Value.IsDurable() {
		a.joinChainLocked()
	}
	if !j.plan.Payable(lease.Value.Epoch) || j.body.Module.Ref == (record.Ref{}) {
		g.halt(lease)
		a.state = cutting
	}
	g.startAttempt(a)
}

// startAttempt starts the goroutine that owns an attempt.
func (g *Gateway) startAttempt(a *attempt) {
	g.env.Work.Go(func(ctx context.Context) {
		g.runAttempt(ctx, a)
		g.endAttempt(ctx, a)
	})
}

// runAttempt moves an attempt through its states until its lease ends, with or without a receipt.
func (g *Gateway) runAttempt(ctx context.Context, a *attempt) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(a.abandoned, cancel)()
	for a.state != finished {
		switch a.state {
		case staging, running:
			a.state = g.awaitEnd(ctx, a)
		case settling:
			a.state = g.acceptEnd(ctx, a)
		case failing:
			a.state = g.recordFailure(ctx, a)
		case cutting:
			a.state, a.err = finished, errors.Join(a.err, g.cut(ctx, a))
		}
	}
}

// awaitEnd follows a run to its end, and meanwhile writes its lease. The provider starts work before a new lease is in
// the ledger, which is safe because both parties have already signed the terms. Checks know only the ledger's
// leases, so until then the run's snapshots and its messages to an elastic pool reach no other task.
func (g *Gateway) awaitEnd(ctx context.Context, a *attempt) attemptState {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var delayed *time.Timer
	written := make(chan error, 1)
	if a.logged == leaseUnwritten {
		delayed = time.AfterFunc(leaseLogDelay, func() {
			err := g.logLease(ctx, a)
			if err != nil {
				cancel(err)
			} else {
				close(a.inLedger)
			}
			written <- err
		})
	} else {
		close(a.inLedger)
	}
	a.end, a.err = g.runTask(ctx, a)
	a.Took = g.env.Now() - a.begin
	if delayed != nil && (len(a.saved.Saved) > 0 || !delayed.Stop()) {
		if err := <-written; err != nil {
			a.err = err
			return finished
		}
		a.logged = leaseWritten
		g.saveReportedSnapshot(a)
	}
	if a.err != nil {
		return failing
	}
	return settling
}

// acceptEnd settles a run's receipt. A receipt in which the provider reports the run as lost still counts as a loss,
// unless the gateway has asked for it.
func (g *Gateway) acceptEnd(ctx context.Context, a *attempt) attemptState {
	g.preferSavedWork(ctx, a)
	r := a.end.Receipt.Value
	hasLeft := r.Interim() && a.end.Renewal == nil
	preempted := hasLeft && g.endsAsPreempted(a)
	task, _ := a.task()
	// A task that the gateway moves to another provider does not use up a retry, but the ledger allows that only once.
	moved := hasLeft && !preempted && (a.progress.slow != nil || a.isRefuted && task.Moved == 0)
	if a.err = g.settle(ctx, a, preempted, moved); a.err != nil {
		return failing
	}
	u := r.Usage
	switch {
	case r.End.Paid():
		kernels := u.Work - min(u.Work, g.env.Params().GuestWork(u.Fuel))
		g.blameSlowRun(a, wire.Activity{Work: kernels, Busy: u.Kernel})
		g.blameHeartbeats(a, r)
		return finished
	case a.isRefuted:
		return finished
	case moved:
		a.rememberSlowRun()
		a.err = errors.New("the task ran far below its provider's advertised speed")
	case r.End == record.Saved && !preempted:
		return finished
	case !preempted:
		a.err = wire.Refuse(wire.Internal, "the provider: "+cmp.Or(a.end.Text, "the run was lost"))
	}
	g.recordLoss(a)
	return finished
}

// recordFailure stops a run that has no acceptable receipt, and pays for the work that it has saved.
func (g *Gateway) recordFailure(ctx context.Context, a *attempt) attemptState {
	// The lease is written even though the run failed, so that the failure counts as an attempt.
	if _, leased := a.task(); a.logged == leaseUnwritten && !leased {
		if err := g.logLease(ctx, a); err != nil {
			a.err = err
			return finished
		}
		a.logged = leaseWritten
	}
	if _, leased := a.task(); !leased || ctx.Err() != nil {
		return finished
	}
	g.halt(a.Lease)
	if a.preempted() && a.end.Receipt == nil {
		a.err = nil // A preempted run is expected to end without a receipt.
	}
	g.recordLoss(a)
	if g.settleSavedWork(ctx, a) {
		return finished
	}
	return cutting
}

// recordLoss counts a failed run against its provider, unless this gateway could not give it its snapshot.
func (g *Gateway) recordLoss(a *attempt) {
	if !g.dropDamagedSnapshot(a) {
		g.fleet.RecordLoss(a.Lease, a.err)
	}
}

// endAttempt releases the task's market slot and schedules the job's next step.
func (g *Gateway) endAttempt(ctx context.Context, a *attempt) {
	j, shard, err := a.job, a.Lease.Value.Shard, a.err
	g.fleet.Release(market.Task{Job: j.ref, Shard: shard})
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.attempts, shard)
	j.tasks[shard].leavesBy = record.Millis(a.preemptDeadline.Load())
	if ctx.Err() != nil {
		return
	}
	if err != nil && a.abandoned.Err() == nil {
		g.env.Log.Warn("task", "job", j.ref.JobID(), "shard", shard, "node", a.provider().Short(), "err", err)
		j.failure.lastLoss = fmt.Sprintf("%.*s", receipt.MaxText, err)
		if j.plan.Tasks[shard].Phase == plan.Leased {
			// The entry that ends the lease could not be written either, so wait before retrying.
			g.backOffLocked(j, err)
		}
	}
	g.scheduleLocked(j)
}

// logLease writes a new lease to the ledger. If the ledger rejects the lease, the job backs off. Without the backoff,
// the task would be leased again immediately and another provider would do unpaid work.
func (g *Gateway) logLease(ctx context.Context, a *attempt) error {
	err := g.env.Ledger.Write(ctx, leaseEntry(a.Lease))
	if err != nil && ctx.Err() == nil {
		g.halt(a.Lease) // The task cannot be paid without a lease in the ledger.
		a.job.mu.Lock()
		defer a.job.mu.Unlock()
		g.backOffLocked(a.job, err)
	}
	return err
}

func leaseEntry(l record.Signed[record.Lease]) record.Entry {
	return record.Entry{Kind: record.TypeLease, Stream: l.Value.Job, Idem: l.Ref(), Lease: &l}
}
