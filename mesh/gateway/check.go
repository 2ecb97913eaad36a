package gateway

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/plan"
	"idlemesh/mesh/wire"
)

// checkWorkers is the number of checks in progress at a time. Those on the gateway's own CPU also wait for its pool.
const checkWorkers = 8

// runChecks works off the pending checks until ctx is cancelled.
func (g *Gateway) runChecks(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.checks.wake:
		}
		if c := g.checks.next(); c != nil {
			g.runCheck(ctx, c)
		}
	}
}

// A checkCase is a pending check with its data.
type checkCase struct {
	*pendingCheck
	claim check.Claim
	run   check.Run
	entry record.Check
	why   string // reason for the entry's result
}

func (c *checkCase) large() bool { return c.receipt.Value.Usage.Work > maxOwnWork }

// confirmed returns the result of a case whose claim a checker has confirmed.
func (c *checkCase) confirmed() record.CheckResult {
	if c.claim.Trace.Tolerant {
		return record.CheckClose
	}
	return record.CheckPassed
}

// runCheck recomputes a task and writes the verdict to the ledger.
func (g *Gateway) runCheck(ctx context.Context, p *pendingCheck) {
	j, lease := p.job, p.lease.Ref()
	c := &checkCase{pendingCheck: p, entry: record.Check{Job: j.ref, Lease: lease, Provider: p.receipt.By()}}
	c.entry.Recheck = p.recheck && g.level() >= record.LevelCommerce
	defer g.checks.drop(lease)
	defer g.holdOpen(j.ref, lease, false)
	if err := g.examine(ctx, c); ctx.Err() != nil {
		return
	} else if err != nil {
		c.entry.Result, c.why = record.CheckSkipped, err.Error()
	}
	c.entry.Rerun = c.entry.Result.Rejects() && !c.run.Body.Pool && !c.run.Trace.Cut
	if !c.entry.Result.Accepts() {
		g.cfg.Log.Warn("check "+c.entry.Result.String(), "job", j.ref.JobID(), "shard", c.lease.Value.Shard,
			"node", c.entry.Provider.Short(), "why", c.why)
	}
	g.writeCheck(ctx, c.entry)
}

func (g *Gateway) writeCheck(ctx context.Context, c record.Check) {
	err := g.log.write(ctx, record.Entry{Kind: record.TypeCheck, Stream: c.Job, Idem: idem("check", c.Lease), Check: &c})
	if err != nil && ctx.Err() == nil {
		g.cfg.Log.Warn("cannot record a check", "job", c.Job.JobID(), "err", err)
	}
}

// holdOpen keeps a job from ending while one of its results is known to be wrong but the finding is not yet written.
func (g *Gateway) holdOpen(ref, lease record.Ref, hold bool) {
	j := g.jobs.get(ref)
	if j == nil {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if delete(j.refuted, lease); hold {
		j.refuted[lease] = true
	}
	g.scheduleLocked(j)
}

// examine fills in the result of a case. An error means that the task could not be checked.
func (g *Gateway) examine(ctx context.Context, c *checkCase) error {
	done, ok := g.claims.use(c.job.ref)
	if !ok {
		return errors.New("the job's data has been erased")
	}
	defer done()
	if c.job.signed.Value.NoRetention && g.cfg.Checker != nil {
		defer func() { _ = g.cfg.Checker.Pool.Erase(c.run.Worker) }() // The pool has no other use for the worker.
	}
	if err := g.loadCase(ctx, c); err != nil || c.entry.Result != 0 {
		return err
	}
	first, asked := g.askChecker(ctx, c)
	provable := asked && !c.claim.Trace.Tolerant
	switch {
	case first.confirms && (c.large() || !spotCheck()):
		c.entry.Result, c.entry.Checker = c.confirmed(), first.Node
		return nil
	case provable && c.large():
		return g.referee(ctx, c, first)
	case asked && c.large() && g.vote(ctx, c, first):
		return nil
	}
	begin := time.Now()
	got, err := g.recomputeHere(ctx, c)
	switch {
	case err != nil && first.confirms: // The gateway may lack the memory, and then the checker's word stands.
		c.entry.Result, c.entry.Checker = record.CheckPassed, first.Node
		return nil
	case err != nil && provable:
		return g.referee(ctx, c, first)
	case err != nil:
		return err
	}
	v := check.Judge(c.claim, got, false)
	if asked && v.Result != record.CheckSkipped {
		g.assessChecker(c, first.Node, first.confirms == v.Result.Accepts())
	}
	if c.entry.Result, c.why = v.Result, v.Why; v.Result.Refunds() {
		g.holdOpen(c.job.ref, c.lease.Ref(), true)
		g.attribute(ctx, c, got, time.Since(begin))
	}
	return nil
}

// recomputeHere runs a case's task on the gateway's CPU. Unless their tenants pay, only one large task at a time gets
// the full time limit, so that small tasks are still checked.
func (g *Gateway) recomputeHere(ctx context.Context, c *checkCase) (wire.Recomputed, error) {
	if !c.large() || c.claim.Mode == record.CheckAll {
		return g.cfg.Checker.Recompute(ctx, c.run)
	}
	limit := briefCheck
	if c.receipt.Value.Usage.Work <= hopelessWork && g.checks.long.CompareAndSwap(false, true) {
		defer g.checks.long.Store(false)
		limit = check.Timeout(c.job.signed.Value)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	got, err := g.cfg.Checker.Recompute(ctx, c.run)
	if err != nil {
		err = fmt.Errorf("no provider could check the task, nor the gateway's CPU within %v: %w", limit, err)
	}
	return got, err
}

// loadCase reads the task's inputs and the provider's claim. It decides a case whose claim has no trace.
func (g *Gateway) loadCase(ctx context.Context, c *checkCase) error {
	j, r := c.job, c.receipt.Value
	if g.cfg.Checker == nil {
		return errors.New("the gateway has no checker")
	}
	body, err := g.readBody(j)
	if err != nil {
		return err
	}
	holders := append(j.signed.Value.Gateways(), c.receipt.By())
	if err := g.copyBlob(ctx, holders, record.Blob{Ref: r.Outputs}); err != nil {
		return fmt.Errorf("manifest: %w", err)
	}
	m, err := g.readManifest(r.Outputs)
	if err == nil {
		err = g.copyBlobs(ctx, holders, append(outputs(m), body.Blobs()...)...)
	}
	switch c.run.Body = body; {
	case err != nil:
		return err
	case body.Secrets != nil:
		return errors.New("the task has secrets")
	case m.Trace == nil && r.End == record.Exited:
		c.entry.Result, c.why = record.CheckFailed, "the provider sent no trace"
		return nil
	case m.Trace == nil:
		return fmt.Errorf("the task ended as %v without a trace", r.End)
	}
	j.mu.Lock()
	created := j.logged.created
	j.mu.Unlock()
	c.claim = check.Claim{Receipt: r, Trace: *m.Trace, Mode: j.signed.Value.Check}
	c.run = check.Run{
		Job: j.signed, Shard: r.Shard, Recomputation: c.claim.Recomputation(body, created), Worker: j.signed.By().String(),
	}
	if j.signed.Value.NoRetention {
		c.run.Worker = c.lease.Ref().String()
	}
	c.claim.Outputs, err = g.cfg.Checker.HashOutputs(m)
	return err
}

// attribute finds out who caused a wrong result, and where. A lease that resumed from a snapshot is at fault only if its
// result is also wrong for that snapshot. The last argument is how long the recomputation took.
func (g *Gateway) attribute(ctx context.Context, c *checkCase, got wire.Recomputed, took time.Duration) {
	if c.receipt.Value.Before != nil && got.Trace.Stepped && c.lease.Value.Attempt > 1 {
		g.checks.mu.Lock()
		origin, known := g.checks.resumed[c.lease.Ref()]
		g.checks.mu.Unlock()
		err := errors.New("the snapshot is unknown")
		if c.run.Resume = origin.Blob; known {
			got, err = g.cfg.Checker.Recompute(ctx, c.run)
		}
		if v := check.Judge(c.claim, got, true); err != nil || !v.Result.Refunds() {
			if err == nil && v.Result.Accepts() && origin.leaseWork == origin.Used.Work {
				g.blameSnapshot(ctx, c, origin)
			}
			c.entry.Result = record.CheckTainted
			return
		}
	}
	if g.suspend(c.receipt.By(), g.now(), c.entry.Result); c.entry.Result == record.CheckFailed {
		g.bisect(ctx, c, got.Trace.Calls, took)
	}
}

// blameSnapshot records a finding against the lease that began a task and saved a wrong state.
func (g *Gateway) blameSnapshot(ctx context.Context, c *checkCase, s snapshot) {
	var provider record.NodeID
	for e, err := range g.log.query(ctx, wire.QueryRequest{Lease: s.lease, Kind: record.TypeLease, Limit: 1}) {
		if err != nil {
			return
		}
		provider = e.Lease.Value.Bid.By()
	}
	g.writeCheck(ctx, record.Check{Job: c.job.ref, Lease: s.lease, Provider: provider, Result: c.entry.Result})
}

// recordCheckLocked withdraws a task's result if a check has made the task run again.
func (j *job) recordCheckLocked(e entry, now record.Millis) {
	if !e.Check.Rerun || j.endedLocked() {
		return
	}
	i := slices.IndexFunc(j.state.Tasks, func(t plan.Task) bool { return t.Lease == e.Check.Lease })
	j.tasks[i] = task{}
	j.feed.record(now, wire.JobEvent{
		Kind: wire.Rejected, Shard: uint32(i), Attempt: j.state.Tasks[i].Attempt, Node: e.Check.Provider, Entry: e.index,
	})
}

// checkFailure returns the error of a finished task whose result must not be used, or nil.
func checkFailure(shard int, t plan.Task, mode record.CheckMode) *wire.Error {
	switch {
	case t.Checked.Rejects():
		return &wire.Error{Code: wire.Unverified, Text: fmt.Sprintf("task %d: a check has rejected the result", shard),
			Next: "discard its outputs, and submit the job again"}
	case mode == record.CheckAll && !t.Checked.Accepts():
		return &wire.Error{Code: wire.Unverified, Text: fmt.Sprintf("task %d: the result could not be checked", shard),
			Next: "ask the gateway's operator why, or submit the job without --verify"}
	}
	return nil
}
