package gateway

import (
	"cmp"
	"context"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/gateway/internal/storage"
	"idlemesh/mesh/gateway/internal/work"
	"idlemesh/mesh/wire"
)

// runTask starts a task or reattaches to it, and relays its events until the receipt arrives. It reconnects after a
// broken stream, and gives up once the provider has been silent for too long.
func (g *Gateway) runTask(ctx context.Context, a *attempt) (end wire.LeaseEvent, err error) {
	longest := min(record.Millis(a.Terms.Limits.Wall).Duration(), maxWall*time.Millisecond)
	ctx, cancel := context.WithTimeoutCause(ctx, longest+env.OverrunAllowance(a.Terms),
		wire.Refuse(wire.Invalid, "the provider sent no receipt, even well after the job's time limit"))
	defer cancel()
	if a.origin != nil {
		g.verifier.Resumes(a.job.signed, a.Lease.Ref(), *a.origin)
	}
	if a.Body.Pool {
		g.env.Work.Go(func(context.Context) { a.linkToPool(ctx, g.rendezvous, g.verifier) })
	}
	// The leases of a durable service can be so short that none has an event before its receipt.
	if a.Lease.Value.Renews != (record.Ref{}) && a.job.stopping() {
		g.halt(a.Lease)
	}
	req, err := g.startRequest(a)
	if err != nil {
		return end, err
	}
	err = work.Retry(ctx, func(err error) bool { return isUnavailable(err) && g.mayRetryStart(a) }, func() error {
		end, err = g.streamEvents(ctx, a, req)
		return err
	})
	return end, err
}

// startRequest seals the job's body to the provider and grants the provider access to the job's blobs.
func (g *Gateway) startRequest(a *attempt) (req wire.StartRequest, err error) {
	a.job.mu.Lock()
	req = wire.StartRequest{Lease: a.Lease, Time: a.job.logged.created, Awake: a.Awake}
	a.job.mu.Unlock()
	if a.Terms.Replicated() {
		req.Epoch = a.epoch
	}
	g.storage.Grant(a.provider(), storage.RetainUntil(a.Terms), a.Body.Blobs()...)
	g.storage.AllowOutputs(a.provider(), a.Terms)
	to, body := a.Lease.Value.Bid.Key, a.Body
	isRenewal := a.Lease.Value.Renews != record.Ref{}
	body.Overflow, body.Pool = 0, false // Providers of an older release would reject these fields.
	body.Nearby = nil                   // The tenant's round trips would tell the provider where the tenant is.
	if req.Body, err = g.env.Seal(body, wire.SealBody, to); err == nil && a.From != nil && !isRenewal {
		g.storage.Grant(a.provider(), g.env.Now()+record.Span(env.TransferAllowance), a.From.Blobs()...)
		req.Resume, err = g.env.Seal(*a.From, wire.SealSnapshot, to)
	}
	return req, err
}

// streamEvents opens one Start stream and processes its events until the receipt or an error.
func (g *Gateway) streamEvents(ctx context.Context, a *attempt, req wire.StartRequest) (wire.LeaseEvent, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watch := time.AfterFunc(env.ProviderTimeout-time.Since(a.lastEvent), func() {
		cancel(wire.Refuse(wire.Unavailable, "the provider stopped responding"))
	})
	defer watch.Stop()
	var stopped time.Time
	for e, err := range wire.Stream(ctx, g.env.Open, a.provider(), wire.Start, req) {
		if err == nil {
			err = receipt.CheckEvent(e)
		}
		if err == nil && e.Receipt == nil {
			err = g.fleet.CheckKey(a.provider()) // The task of a banned provider moves to another node.
		}
		if err != nil {
			return e, err
		}
		a.lastEvent = time.Now()
		a.hasResponded = true
		watch.Reset(env.ProviderTimeout)
		if len(e.Saved) > 0 {
			a.saved = e
		}
		g.saveReportedSnapshot(a)
		if e.Lost != "" {
			return e, wire.Refuse(wire.Internal, "the provider: "+e.Lost)
		}
		if a.state == staging && (e.Work > 0 || e.Receipt != nil) {
			a.state = running
			g.fleet.Staged(a.provider(), a.Body)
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
		if e.Activity != nil {
			g.stopIfRefuted(a)
			err = g.watchProgress(a, *e.Activity)
		}
		if err = cmp.Or(err, a.limiter.wait(ctx)); err != nil {
			return e, err
		}
		by := record.Millis(a.preemptDeadline.Load())
		if by != 0 && g.env.Now() > by+record.Span(env.ProviderTimeout) {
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
	j, l := a.job, a.Lease.Value
	j.mu.Lock()
	defer j.mu.Unlock()
	ev := wire.JobEvent{Shard: l.Shard, Attempt: l.Attempt - j.plan.Tasks[l.Shard].Chain.Saved, Node: a.provider()}
	t := &j.tasks[l.Shard]
	if e.Channel == 0 {
		ev.Kind, ev.Done, ev.Total, ev.Text = wire.Progress, e.Done, e.Total, e.Text
		t.done, t.total, t.text = e.Done, e.Total, e.Text
	} else {
		ev.Kind, ev.Stream, ev.Offset, ev.Data = wire.Said, e.Channel, e.Offset, e.Data
	}
	if ev.Kind == wire.Said && a.Terms.Check == record.CheckAll { // The tenant wants no output before its check.
		return
	}
	if ev.Stream == wire.Stdout && l.Shard == 0 {
		ev.Time = g.env.Now()
		g.backlogs.keepLocked(j, ev)
	}
	j.feed.broadcast(g.env.Now(), ev)
}

// halt asks a provider to stop a run, after its current step if it has steps. It is asynchronous and best effort.
func (g *Gateway) halt(lease record.Signed[record.Lease]) {
	g.env.Work.Go(func(ctx context.Context) { _ = g.stop(ctx, lease, 0) })
}

// stop asks a provider to stop a run, immediately or after the given notice period.
func (g *Gateway) stop(ctx context.Context, lease record.Signed[record.Lease], notice record.Millis) error {
	ctx, cancel := context.WithTimeout(ctx, env.ProviderTimeout)
	defer cancel()
	_, err := wire.Call(ctx, g.env.Open, lease.Value.Bid.By(), wire.Stop,
		wire.StopRequest{Lease: record.RunOf(lease), Notice: notice})
	if err != nil && !wire.Is(err, wire.NotFound) {
		g.env.Log.Debug("stop", "lease", lease.Ref(), "err", err)
	}
	return err
}
