package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/plan"
	"idlemesh/mesh/wire"
)

const (
	providerTimeout = 10 * time.Second // a provider that is silent for this long is considered lost
	// reconnectWait is how long a restarted gateway waits for a provider to reconnect with its next advert. The
	// gateway cannot open the connection itself, because the provider may be behind NAT.
	reconnectWait = 16 * time.Second
	// leaseLogDelay is how long a task runs before its lease is written to the ledger. A task that finishes sooner
	// saves one commit, because its lease is written together with its settlement.
	leaseLogDelay     = 50 * time.Millisecond
	transferAllowance = time.Hour // time allowed beyond a run's limit for fetching inputs and uploading outputs
	maxClockSkew      = 30_000    // tolerated difference between the ledger's clock and this node's, in ms
)

// An attempt is a lease that this process is supervising. Its goroutine owns all fields except the atomic ones.
type attempt struct {
	evidence
	job   *job
	begin record.Millis // when the lease was created, by this node's clock
	epoch uint32        // the job's epoch when this process began to supervise the lease
	// The abandoned context is cancelled by calling abandon, when the job has moved to a later epoch.
	abandoned       context.Context
	abandon         context.CancelFunc
	resumed         bool      // the lease was recovered from the ledger, not created by this process
	unlogged        bool      // the run ended before its lease was written to the ledger
	staged          bool      // the provider has downloaded the inputs
	constrained     bool      // the provider says that it refused the module memory
	tolerant        bool      // the provider says that its results are not exact
	lastEvent       time.Time // time of the provider's last event
	limiter         eventLimiter
	payment         paymentState
	origin          *snapshot    // the record of the snapshot that the run resumed from, if this process chose it
	preemptDeadline atomic.Int64 // preemption deadline as record.Millis; zero if the run is not being preempted
}

func (j *job) newAttemptLocked(lease record.Signed[record.Lease], now record.Millis) *attempt {
	a := &attempt{evidence: evidence{lease: lease, terms: j.signed.Value, body: j.body}, job: j, begin: now,
		lastEvent: time.Now(), limiter: newEventLimiter(),
		payment: paymentState{last: record.Voucher{Lease: lease.Ref(), Epoch: lease.Value.Epoch}, posted: now}}
	a.epoch = j.state.Epoch
	a.abandoned, a.abandon = context.WithCancel(context.Background())
	j.attempts[lease.Value.Shard] = a
	return a
}

func (a *attempt) provider() record.NodeID { return a.lease.Value.Bid.By() }

// The task method returns the state of the attempt's task according to the ledger. It also reports whether the task
// is still running under this attempt's lease.
func (a *attempt) task() (_ plan.Task, running bool) {
	a.job.mu.Lock()
	defer a.job.mu.Unlock()
	return a.taskLocked()
}

func (a *attempt) taskLocked() (_ plan.Task, running bool) {
	t := a.job.state.Tasks[a.lease.Value.Shard]
	return t, t.Phase == plan.Leased && t.Lease == a.lease.Ref()
}

// resumeLocked resumes supervising a lease that is in the ledger but unknown to this process, for example after a
// restart or a takeover. If the lease could never be settled, it is ended with a Cut entry instead. That is the case if
// the job has no standbys and was adopted, or if the job's body, which is needed to verify the receipt, is missing.
func (g *Gateway) resumeLocked(j *job, lease record.Signed[record.Lease]) {
	a := j.newAttemptLocked(lease, g.now())
	a.resumed, a.begin, a.lastEvent = true, j.state.Tasks[lease.Value.Shard].Since-maxClockSkew,
		time.Now().Add(reconnectWait-providerTimeout)
	run := g.runAttempt
	if !j.state.Payable(lease.Value.Epoch) || j.body.Module.Ref == (record.Ref{}) {
		g.halt(lease)
		run = g.cut
	}
	g.work.Go(func(ctx context.Context) { g.endAttempt(ctx, a, run(ctx, a)) })
}

// runAttempt supervises a lease until the lease ends, with or without a receipt. The provider starts work before a
// new lease is in the ledger. This is safe because both parties have already signed the terms.
func (g *Gateway) runAttempt(ctx context.Context, a *attempt) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(a.abandoned, func() { cancel(nil) })()
	logged := make(chan error, 1)
	delay := time.AfterFunc(leaseLogDelay, func() {
		err := g.logLease(ctx, a)
		if err != nil {
			cancel(err)
		}
		logged <- err
	})
	end, err := g.runTask(ctx, a)
	a.took = g.now() - a.begin
	if delay.Stop() {
		a.unlogged = !a.resumed
	} else if err := <-logged; err != nil {
		return err
	}
	if err == nil {
		if err = g.settle(ctx, a, end); err == nil {
			return g.settledLoss(a, end)
		}
	}
	// Write the lease to the ledger even though the run failed, so that the failure counts as an attempt.
	if _, running := a.task(); a.unlogged && !running {
		if err := g.logLease(ctx, a); err != nil {
			return err
		}
	}
	if _, running := a.task(); !running || ctx.Err() != nil {
		return err
	}
	g.halt(a.lease)
	if a.preemptDeadline.Load() != 0 && end.Receipt == nil {
		err = nil // the run was preempted, so ending without a receipt is expected
	}
	g.recordLoss(a, err)
	return errors.Join(err, g.paySaved(ctx, a), g.cut(ctx, a))
}

// settledLoss records a run that its provider reported as lost in a receipt, and returns the reason. It returns nil for
// any other receipt.
func (g *Gateway) settledLoss(a *attempt, end wire.LeaseEvent) error {
	if end.Receipt.Value.End.Paid() {
		return nil
	}
	err := wire.Refuse(wire.Internal, "the provider: "+cmp.Or(end.Text, "the run was lost"))
	g.recordLoss(a, err)
	return err
}

// endAttempt releases the task's market slot and schedules the job's next step.
func (g *Gateway) endAttempt(ctx context.Context, a *attempt, err error) {
	j, shard := a.job, a.lease.Value.Shard
	g.market.withBook(func(b *market.Book) { b.Release(market.Task{Job: j.ref, Shard: shard}) })
	g.market.wake()
	j.mu.Lock()
	defer j.mu.Unlock()
	if delete(j.attempts, shard); ctx.Err() != nil {
		return
	}
	if err != nil && a.abandoned.Err() == nil {
		g.cfg.Log.Warn("task", "job", j.ref.JobID(), "shard", shard, "node", a.provider().Short(), "err", err)
		j.failure.lastLoss = fmt.Sprintf("%.*s", maxText, err)
		if j.state.Tasks[shard].Phase == plan.Leased {
			// The entry that ends the lease could not be written either, so wait before retrying.
			g.backOffLocked(j, err)
		}
	}
	g.scheduleLocked(j)
}

// logLease writes a new lease to the ledger. If the ledger rejects the lease, the job backs off. Without the backoff,
// the task would be leased again immediately and another provider would do unpaid work.
func (g *Gateway) logLease(ctx context.Context, a *attempt) error {
	if a.resumed {
		return nil
	}
	err := g.log.write(ctx, a.leaseEntry())
	if err != nil && ctx.Err() == nil {
		g.halt(a.lease) // stop the task, because it will not be paid without a lease in the ledger
		a.job.mu.Lock()
		defer a.job.mu.Unlock()
		g.backOffLocked(a.job, err)
	}
	return err
}

func (a *attempt) leaseEntry() record.Entry {
	l := a.lease
	return record.Entry{Kind: record.TypeLease, Stream: a.job.ref, Idem: l.Ref(), Lease: &l}
}

// runTask starts a task or reattaches to it, and relays its events until the receipt arrives. It reconnects after a
// broken stream, and gives up once the provider has been silent for providerTimeout.
func (g *Gateway) runTask(ctx context.Context, a *attempt) (end wire.LeaseEvent, err error) {
	req, err := g.startRequest(a)
	if err != nil {
		return end, err
	}
	longest := min(record.Millis(a.terms.Limits.Wall).Duration(), maxWall*time.Millisecond) + transferAllowance
	ctx, cancel := context.WithTimeoutCause(ctx, longest,
		wire.Refuse(wire.Invalid, "the provider sent no receipt, even well after the job's time limit"))
	defer cancel()
	if a.body.Pool {
		g.work.Go(func(context.Context) { g.linkRank(ctx, a) })
	}
	err = retry(ctx, func(err error) bool {
		return isUnavailable(err) && time.Since(a.lastEvent) < providerTimeout
	}, func() error {
		end, err = g.streamEvents(ctx, a, req)
		return err
	})
	return end, err
}

// startRequest seals the job's body to the provider and grants the provider access to the job's blobs.
func (g *Gateway) startRequest(a *attempt) (req wire.StartRequest, err error) {
	a.job.mu.Lock()
	req = wire.StartRequest{Lease: a.lease, Time: a.job.logged.created}
	a.job.mu.Unlock()
	if a.terms.Replicated() {
		req.Epoch = a.epoch
	}
	g.storage.grant(a.provider(), retainUntil(a.terms), a.body.Blobs()...)
	g.storage.allowOutputs(a.provider(), a.terms, g.now())
	to, body := a.lease.Value.Bid.Key, a.body
	body.Overflow, body.Pool = 0, false // clear fields that providers running an older release would reject
	body.Nearby = nil                   // The tenant's round trips would tell the provider where the tenant is.
	if req.Body, err = g.seal(body, wire.SealBody, to); err == nil && a.from != nil {
		g.storage.grant(a.provider(), g.now()+record.Span(transferAllowance), a.from.Blob)
		req.Resume, err = g.seal(*a.from, wire.SealSnapshot, to)
	}
	return req, err
}

// streamEvents opens one Start stream and processes its events until the receipt or an error.
func (g *Gateway) streamEvents(ctx context.Context, a *attempt, req wire.StartRequest) (wire.LeaseEvent, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watch := time.AfterFunc(providerTimeout-time.Since(a.lastEvent), func() {
		cancel(wire.Refuse(wire.Unavailable, "the provider stopped responding"))
	})
	defer watch.Stop()
	var stopped time.Time
	for e, err := range wire.Stream(ctx, g.cfg.Open, a.provider(), wire.Start, req) {
		if err == nil {
			err = checkEvent(e)
		}
		if err == nil && e.Receipt == nil {
			err = g.checkKey(a.provider()) // The task of a banned provider moves to another node.
		}
		if err != nil {
			return e, err
		}
		a.lastEvent = time.Now()
		watch.Reset(providerTimeout)
		if len(e.Saved) > 0 {
			g.saveSnapshot(a, e.Saved, e.Before)
		}
		if e.Lost != "" {
			return e, wire.Refuse(wire.Internal, "the provider: "+e.Lost)
		}
		if !a.staged && (e.Work > 0 || e.Receipt != nil) {
			a.staged = true
			g.warm.add(a.provider(), a.body, g.now())
		}
		if e.Receipt != nil {
			return e, nil
		}
		if !e.Beat {
			g.relay(a, e)
		}
		if e.Work > 0 {
			g.pay(a, e)
			g.updatePaused(a, e.Spent)
		}
		if err := a.limiter.wait(ctx); err != nil {
			return e, err
		}
		if by := record.Millis(a.preemptDeadline.Load()); by != 0 && g.now() > by+record.Span(providerTimeout) {
			return e, wire.Refuse(wire.Internal, "the provider did not stop a preempted run")
		}
		// Repeat the Stop RPC, because the first one may have reached the provider before the Start RPC.
		if a.job.stopping() && time.Since(stopped) > time.Second {
			stopped = time.Now()
			g.halt(req.Lease)
		}
	}
	return wire.LeaseEvent{}, wire.Refuse(wire.Unavailable, "the provider sent no receipt")
}

// relay forwards a task's output or progress event to the job's watchers, and stores the latest progress.
func (g *Gateway) relay(a *attempt, e wire.LeaseEvent) {
	j, l := a.job, a.lease.Value
	ev := wire.JobEvent{Shard: l.Shard, Attempt: l.Attempt, Node: a.provider()}
	j.mu.Lock()
	defer j.mu.Unlock()
	if t := &j.tasks[l.Shard]; e.Channel == 0 {
		ev.Kind, ev.Done, ev.Total, ev.Text = wire.Progress, e.Done, e.Total, e.Text
		t.done, t.total, t.text = e.Done, e.Total, e.Text
	} else {
		ev.Kind, ev.Stream, ev.Offset, ev.Data = wire.Said, e.Channel, e.Offset, e.Data
	}
	if ev.Kind == wire.Said && a.terms.Check == record.CheckAll { // The tenant wants no output before its check.
		return
	}
	j.feed.broadcast(g.now(), ev)
}

// halt asks a provider to stop a run immediately. It is asynchronous and best effort.
func (g *Gateway) halt(lease record.Signed[record.Lease]) {
	g.work.Go(func(ctx context.Context) { _ = g.stop(ctx, lease, 0) })
}

// stop asks a provider to stop a run, immediately or after the given notice period.
func (g *Gateway) stop(ctx context.Context, lease record.Signed[record.Lease], notice record.Millis) error {
	ctx, cancel := context.WithTimeout(ctx, providerTimeout)
	defer cancel()
	_, err := wire.Call(ctx, g.cfg.Open, lease.Value.Bid.By(), wire.Stop,
		wire.StopRequest{Lease: lease.Ref(), Notice: notice})
	if err != nil && !wire.Is(err, wire.NotFound) {
		g.cfg.Log.Debug("stop", "lease", lease.Ref(), "err", err)
	}
	return err
}
