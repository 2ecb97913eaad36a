package gateway

import (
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
	providerTimeout = 10 * time.Second // after which a provider is lost
	// comeBack is how long a restarted gateway waits for a provider's next advert: it
	// may be that only the provider can dial.
	comeBack = 16 * time.Second
	// leaseLogDelay is how long a run goes on before its lease is written to the log. One that is
	// over by then costs a commit less: its settlement takes the lease along.
	leaseLogDelay = 50 * time.Millisecond
	staging       = time.Hour // that a run may take beyond its limit, to fetch and to hand over
	skew          = 30_000    // ms by which the ledger's clock may differ from this node's
)

// An attempt is one lease while this process sees it through. Its goroutine owns all but the
// atomic fields.
type attempt struct {
	evidence
	job      *job
	begin    record.Millis // when the lease was made, by this node's clock
	resumed  bool          // it was found in the log, not made here
	unlogged bool          // it was over before its lease stood in the log
	heard    time.Time     // of the provider, last
	pace     pace
	payment  paymentState
	leaveBy  atomic.Int64 // record.Millis by which it has to make room for another task; zero while it may stay
}

func (j *job) newAttemptLocked(lease record.Signed[record.Lease], now record.Millis) *attempt {
	a := &attempt{evidence: evidence{lease: lease, terms: j.signed.Value, body: j.body}, job: j, begin: now, heard: time.Now(),
		payment: paymentState{last: record.Voucher{Lease: lease.Ref(), Epoch: lease.Value.Epoch}, posted: now}}
	j.attempts[lease.Value.Shard] = a
	return a
}

func (a *attempt) provider() record.NodeID { return a.lease.Value.Bid.By() }

// task returns the attempt's task as the log has it, and whether that runs under its lease.
func (a *attempt) task() (_ plan.Task, running bool) {
	a.job.mu.Lock()
	defer a.job.mu.Unlock()
	return a.taskLocked()
}

func (a *attempt) taskLocked() (_ plan.Task, running bool) {
	t := a.job.state.Tasks[a.lease.Value.Shard]
	return t, t.Phase == plan.Leased && t.Lease == a.lease.Ref()
}

// resumeLocked joins a run that the log has and this process does not see through. It is cut
// where its receipt would not count, under another gateway's lease, or could not be checked.
func (g *Gateway) resumeLocked(j *job, lease record.Signed[record.Lease]) {
	a := j.newAttemptLocked(lease, g.now())
	a.resumed, a.begin, a.heard = true, j.state.Tasks[lease.Value.Shard].Since-skew, time.Now().Add(comeBack-providerTimeout)
	run := g.runAttempt
	if lease.Value.Epoch != j.state.Epoch || j.body.Module.Ref == (record.Ref{}) {
		g.halt(lease)
		run = g.cut
	}
	g.work.Go(func(ctx context.Context) { g.endAttempt(ctx, a, run(ctx, a)) })
}

// runAttempt takes a lease to its settlement or its cut. A fresh one is written to the log
// while the provider is already at work: both parties have signed it.
func (g *Gateway) runAttempt(ctx context.Context, a *attempt) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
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
			return nil
		}
	}
	if _, running := a.task(); a.unlogged && !running { // it was an attempt all the same
		if err := g.logLease(ctx, a); err != nil {
			return err
		}
	}
	if _, running := a.task(); !running || ctx.Err() != nil {
		return err
	}
	g.halt(a.lease)
	if a.leaveBy.Load() != 0 && end.Receipt == nil {
		err = nil // it was to end so
	}
	g.recordLoss(a, err)
	return errors.Join(err, g.paySaved(ctx, a), g.cut(ctx, a))
}

// endAttempt lets go of a task, and looks what its job needs next.
func (g *Gateway) endAttempt(ctx context.Context, a *attempt, err error) {
	j, shard := a.job, a.lease.Value.Shard
	g.market.use(func(b *market.Book) { b.Release(market.Task{Job: j.ref, Shard: shard}) })
	g.market.wake()
	j.mu.Lock()
	defer j.mu.Unlock()
	if delete(j.attempts, shard); ctx.Err() != nil {
		return
	}
	if err != nil {
		g.cfg.Log.Warn("task", "job", j.ref.JobID(), "shard", shard, "node", a.provider().Short(), "err", err)
		j.trouble.lastLoss = fmt.Sprintf("%.*s", maxText, err)
		if j.state.Tasks[shard].Phase == plan.Leased {
			g.backOffLocked(j, err) // it could not be ended either: not again at once
		}
	}
	g.scheduleLocked(j)
}

// logLease writes a fresh lease to the log. When the ledger refuses it the job rests, for
// nothing else keeps it from being tried again at once, with another provider's work.
func (g *Gateway) logLease(ctx context.Context, a *attempt) error {
	if a.resumed {
		return nil
	}
	err := g.log.write(ctx, a.leaseEntry())
	if err != nil && ctx.Err() == nil {
		g.halt(a.lease) // nobody would pay for the run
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

// runTask starts a task, or joins it where it runs, and passes on what it says until its
// receipt comes. A provider that is silent for ten seconds is lost; one whose stream
// breaks is asked again until then.
func (g *Gateway) runTask(ctx context.Context, a *attempt) (end wire.LeaseEvent, err error) {
	req, err := g.startRequest(a)
	if err != nil {
		return end, err
	}
	longest := min(record.Millis(a.terms.Limits.Wall).Duration(), maxWall*time.Millisecond) + staging
	ctx, cancel := context.WithTimeoutCause(ctx, longest, wire.Refuse(wire.Invalid, "the provider has sent no receipt long after the job's time limit"))
	defer cancel()
	if a.body.Pool {
		g.work.Go(func(context.Context) { g.linkRank(ctx, a) })
	}
	err = retry(ctx, func(err error) bool { return isUnavailable(err) && time.Since(a.heard) < providerTimeout }, func() error {
		end, err = g.listen(ctx, a, req)
		return err
	})
	return end, err
}

// startRequest seals the job's body to the provider that runs it, and lets it fetch what that names.
func (g *Gateway) startRequest(a *attempt) (req wire.StartRequest, err error) {
	a.job.mu.Lock()
	req = wire.StartRequest{Lease: a.lease, Time: a.job.logged.created}
	a.job.mu.Unlock()
	g.storage.grant(a.provider(), kept(a.terms), a.body.Blobs()...)
	g.storage.allowOutputs(a.provider(), a.terms, g.now())
	to, body := a.lease.Value.Bid.Key, a.body
	body.Overflow, body.Pool = 0, false // older providers would refuse them
	if req.Body, err = g.seal(body, wire.SealBody, to); err == nil && a.from != nil {
		g.storage.grant(a.provider(), g.now()+record.Span(staging), a.from.Blob)
		req.Resume, err = g.seal(*a.from, wire.SealSnapshot, to)
	}
	return req, err
}

// listen follows one stream of a run.
func (g *Gateway) listen(ctx context.Context, a *attempt, req wire.StartRequest) (wire.LeaseEvent, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watch := time.AfterFunc(providerTimeout-time.Since(a.heard), func() { cancel(wire.Refuse(wire.Unavailable, "the provider is silent")) })
	defer watch.Stop()
	var stopped time.Time
	for e, err := range wire.Stream(ctx, g.cfg.Open, a.provider(), wire.Start, req) {
		if err == nil {
			err = checkEvent(e)
		}
		if err != nil {
			return e, err
		}
		a.heard = time.Now()
		watch.Reset(providerTimeout)
		if len(e.Saved) > 0 {
			g.saveSnapshot(a, e.Saved)
		}
		if e.Lost != "" {
			return e, wire.Refuse(wire.Internal, "the provider: "+e.Lost)
		}
		if e.Receipt != nil {
			return e, nil
		}
		if !e.Beat {
			g.relay(a, e)
		}
		if e.Work > 0 {
			g.pay(a, e)
			g.notePause(a, e.Spent)
		}
		if err := a.pace.wait(ctx); err != nil {
			return e, err
		}
		if by := record.Millis(a.leaveBy.Load()); by != 0 && g.now() > by+record.Span(providerTimeout) {
			return e, wire.Refuse(wire.Internal, "the provider does not let go of a run that had to make room")
		}
		if a.job.unwanted() && time.Since(stopped) > time.Second { // the last Stop may have come before the Start
			stopped = time.Now()
			g.halt(req.Lease)
		}
	}
	return wire.LeaseEvent{}, wire.Refuse(wire.Unavailable, "the provider sent no receipt")
}

// relay passes on what a running task says, and remembers how far it is.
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
	j.feed.pass(g.now(), ev)
}

// halt tells a provider to end a run, if it can be told.
func (g *Gateway) halt(lease record.Signed[record.Lease]) {
	g.work.Go(func(ctx context.Context) { _ = g.stop(ctx, lease, 0) })
}

// stop tells a provider that a run is to end, now or after a notice.
func (g *Gateway) stop(ctx context.Context, lease record.Signed[record.Lease], notice record.Millis) error {
	ctx, cancel := context.WithTimeout(ctx, providerTimeout)
	defer cancel()
	_, err := wire.Call(ctx, g.cfg.Open, lease.Value.Bid.By(), wire.Stop, wire.StopRequest{Lease: lease.Ref(), Notice: notice})
	if err != nil && !wire.Is(err, wire.NotFound) {
		g.cfg.Log.Debug("stop", "lease", lease.Ref(), "err", err)
	}
	return err
}
