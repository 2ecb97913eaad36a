package verifier

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/relaylog"
	"idlemesh/mesh/gateway/internal/storage"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/internal/delivery"
	"idlemesh/mesh/verify"
	"idlemesh/mesh/wire"
)

// A checkCase is a check in progress. One goroutine owns it.
type checkCase struct {
	*pendingCase
	facts
	claim   check.Claim
	run     check.Run
	entry   record.Check
	verdict check.Verdict

	division division
	messages *relaylog.Log // nil unless the trace has digests

	calls  uint64           // kernel calls in the gateway's last run of the task
	took   time.Duration    // duration of the gateway's run of the whole task
	origin storage.Snapshot // snapshot from which the lease resumed; zero if there is none or it is unknown
}

// runCheck decides a check and writes the verdict to the ledger.
func (v *Service) runCheck(ctx context.Context, p *pendingCase) {
	r := p.Receipt.Value
	c := &checkCase{pendingCase: p, entry: record.Check{Job: r.Job, Lease: r.Lease, Provider: p.Receipt.By(),
		Recheck: p.recheck && v.env.Level() >= record.LevelCommerce, Order: p.order}}
	defer v.jobs.SetDisputed(r.Job, r.Lease, false)
	err := v.examine(ctx, c)
	if errors.Is(err, errWithdrawn) {
		return
	}
	defer v.Cancel(r.Lease)
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		c.verdict = v.unexamined(ctx, c.Task, err)
	}
	c.entry.Rerun = !c.run.Body.Pool && !c.run.Trace.Cut
	v.conclude(ctx, c.Task, c.entry, c.verdict)
}

// conclude writes an entry with the given verdict. Its Rerun field only says whether the task could run again.
func (v *Service) conclude(ctx context.Context, t Task, entry record.Check, verdict check.Verdict) {
	entry.Result = verdict.Result
	if verdict.Result == record.CheckUnproven {
		verdict.Cause = check.NoEvidence
		if v.env.Level() < record.LevelEvidence {
			entry.Result = record.CheckSkipped
		} else {
			v.noteLapse(t)
		}
	}
	if verdict.Cause != "" {
		v.countUnchecked(verdict.Cause)
	}
	entry.Rerun = entry.Rerun && entry.Result.Rejects()
	if !entry.Result.Accepts() {
		v.env.Log.Warn("check "+entry.Result.String(), "job", entry.Job.JobID(), "shard", t.Lease.Value.Shard,
			"node", entry.Provider.Short(), "why", verdict.Why)
	}
	v.writeCheck(ctx, entry)
}

func (v *Service) writeCheck(ctx context.Context, c record.Check) {
	err := v.env.Ledger.Write(ctx, record.Entry{
		Kind: record.TypeCheck, Stream: c.Job, Idem: checkKey(c), Check: &c,
	})
	if err != nil && ctx.Err() == nil {
		v.env.Log.Warn("cannot record a check", "job", c.Job.JobID(), "err", err)
	}
}

// examine takes the steps that decide asks for, and fills in the case's entry. An error means that the task's data
// could not be loaded.
func (v *Service) examine(ctx context.Context, c *checkCase) error {
	if v.runner == nil {
		return errors.New("the gateway has no checker")
	}
	if err := v.holdData(c); err != nil {
		return err
	}
	defer func() { c.release() }() // A wait replaces the function.
	if c.Job.Value.NoRetention {
		defer func() { _ = v.runner.Pool.Erase(c.run.Worker) }() // The pool has no other use for the worker.
	}
	if err := v.load(ctx, c); err != nil || c.verdict.Result != 0 {
		return err
	}
	for ctx.Err() == nil {
		d := decide(c.facts)
		if d.disputed {
			v.jobs.SetDisputed(c.entry.Job, c.entry.Lease, true)
		}
		switch d.next {
		case stepAskChecker:
			c.opinions = append(c.opinions, v.askChecker(ctx, c))
		case stepRecompute:
			c.own = v.recomputeOrDraw(ctx, c)
			if errors.Is(c.own.err, errWithdrawn) {
				return errWithdrawn
			}
		case stepReferee:
			c.referee = v.seekProof(ctx, c)
		case stepRecomputeFromSnapshot:
			c.fromSnapshot = v.recomputeFromSnapshot(ctx, c)
		case stepNone:
			v.enforce(ctx, c, d)
			return nil
		}
	}
	return ctx.Err()
}

// load reads the task's inputs and the provider's claim. It decides a case that needs no recomputation.
func (v *Service) load(ctx context.Context, c *checkCase) error {
	terms, r := c.Job.Value, c.Receipt.Value
	body, m, err := v.data.LoadResult(ctx, c.Job, c.Receipt)
	c.run.Body = body
	switch {
	case err != nil:
		return err
	case body.Secrets != nil:
		return errors.New("the task has secrets")
	case m.Trace == nil && r.End == record.Exited:
		c.verdict = check.Verdict{Result: record.CheckFailed, Why: "the provider sent no trace"}
		return nil
	case m.Trace == nil && r.Usage.Billable() == 0 && len(v.deliveredHeads(r.Job, r.Lease, c.entry.Provider)) == 0:
		return fmt.Errorf("the task ended as %v before it did any work", r.End)
	case m.Trace == nil:
		why := fmt.Sprintf("the task ended as %v without a trace", r.End)
		c.verdict = check.Verdict{Result: record.CheckUnproven, Why: why}
		return nil
	}
	v.mu.Lock()
	c.origin = v.origins[r.Lease]
	v.mu.Unlock()
	c.facts = facts{large: r.Usage.Work > maxOwnWork, tolerant: m.Trace.Tolerant, resumed: r.Before != nil,
		retried: r.Attempt > 1, spotCheck: rand.N(verify.SpotEvery) == 0}
	c.claim = check.Claim{Receipt: r, Trace: *m.Trace, Mode: terms.Check}
	c.run = check.Run{
		Job: c.Job, Shard: r.Shard, Recomputation: c.claim.Recomputation(body, c.Created), Worker: c.Job.By().String(),
	}
	if terms.NoRetention {
		c.run.Worker = r.Lease.String()
	}
	if err := v.checkExchanges(c, m); err != nil || c.verdict.Result != 0 {
		return err
	}
	if c.division, err = v.divide(c, m); err != nil {
		return err
	}
	c.committed = len(c.division.intervals) > 0
	c.claim.Outputs, err = v.runner.HashOutputs(m)
	return err
}

// checkExchanges decides a case whose trace lacks a response that the tenant received, or has a request that the tenant
// did not send.
func (v *Service) checkExchanges(c *checkCase, m record.Manifest) (err error) {
	if c.Job.Value.HasDigests() {
		return v.checkRelayed(c)
	}
	if c.claim.Untraced, err = v.isUntraced(c.Task, m); err != nil {
		return err
	}
	if verdict, refuted := c.claim.Refuted(); refuted {
		c.verdict = verdict
		return nil
	}
	if !c.Job.Value.HasEvidence() {
		return nil
	}
	why, err := v.runner.UnsentRequest(c.claim, c.origin.Blob, delivery.NewRequests(c.Job, c.Lease))
	if err == nil && why != "" {
		c.verdict = check.Verdict{Result: record.CheckFailed, Why: why}
	}
	return err
}

// recompute runs a case's whole task on the gateway's CPU, for up to the given time.
func (v *Service) recompute(ctx context.Context, c *checkCase, limit time.Duration) *recomputation {
	begin := time.Now()
	defer func() { c.took = time.Since(begin) }()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	own := v.runHere(ctx, c, false)
	own.timedOut = own.err != nil && ctx.Err() != nil
	if own.err != nil {
		own.err = fmt.Errorf("no provider could check the task, nor the gateway's CPU within %v: %w", limit, own.err)
	}
	return own
}

// recomputeFromSnapshot runs only the part of a task that the case's lease did.
func (v *Service) recomputeFromSnapshot(ctx context.Context, c *checkCase) *recomputation {
	if c.origin.Blob.Size == 0 {
		return &recomputation{err: errors.New("the snapshot is unknown")}
	}
	c.run.Resume, c.wholeSnapshot = c.origin.Blob, c.origin.LeaseWork == c.origin.Used.Work
	return v.runHere(ctx, c, true)
}

func (v *Service) runHere(ctx context.Context, c *checkCase, fromSnapshot bool) *recomputation {
	got, err := v.runner.Recompute(ctx, c.run)
	if err != nil {
		return &recomputation{err: err}
	}
	c.calls = got.Trace.Calls
	return &recomputation{verdict: check.Judge(c.claim, got, fromSnapshot), stepped: got.Trace.Stepped}
}

// enforce copies a verdict into the case's entry, and acts on the providers that it concerns.
func (v *Service) enforce(ctx context.Context, c *checkCase, d decision) {
	c.verdict, c.entry.Checker, c.entry.Parts = d.Verdict, d.pay, d.parts
	if d.distrust != (record.NodeID{}) {
		v.env.Log.Warn("a checker gave a wrong answer", "node", d.distrust.Short(), "job", c.entry.Job.JobID())
		v.mu.Lock()
		v.distrusted[d.distrust] = v.env.Now() + recheckAge
		v.mu.Unlock()
	}
	if d.snapshotResult != 0 {
		v.blameSnapshot(ctx, c, d.snapshotResult)
	}
	if d.locate && d.Result != record.CheckUnproven { // See noteLapse.
		v.suspend(c.entry.Provider, v.env.Now(), d.Result)
	}
	if d.locate && d.Result == record.CheckFailed {
		v.bisect(ctx, c)
	}
}

// blameSnapshot records a finding against the lease that began a task and saved a wrong state.
func (v *Service) blameSnapshot(ctx context.Context, c *checkCase, result record.CheckResult) {
	var provider record.NodeID
	q := wire.QueryRequest{Lease: c.origin.Lease, Kind: record.TypeLease, Limit: 1}
	for e, err := range v.env.Ledger.Query(ctx, q) {
		if err != nil {
			return
		}
		provider = e.Lease.Value.Bid.By()
	}
	v.writeCheck(ctx, record.Check{Job: c.entry.Job, Lease: c.origin.Lease, Provider: provider, Result: result})
}
