package verifier

import (
	"context"
	"errors"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/storage"
	"idlemesh/mesh/internal/check"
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
	messages *relayedPool // nil unless the trace has digests

	calls  uint64           // kernel calls in the gateway's last run of the task
	took   time.Duration    // duration of the gateway's run of the whole task
	origin storage.Snapshot // snapshot from which the lease resumed; zero if there is none or it is unknown
	start  record.Blob      // state from which the check begins; zero means the task's beginning

	isLoaded       bool
	onlyOwnWork    bool                   // the work of earlier leases is known to be wrong, and is not repeated
	isLong         bool                   // the gateway has not finished the task within briefCheck
	needsChecker   bool                   // the gateway has failed to recompute the task, or has run it itself
	triedWhole     bool                   // the gateway has run the task at length without its provider's states
	exceedsGateway bool                   // a run of another lease's work has timed out on the gateway's CPU
	tooSmall       map[device]bool        // checkers that have lacked the memory or the time
	offered        map[uint64]record.Blob // states that the provider has reproduced, by step
	parts          []check.Part           // the drawn intervals, once their states are here
	retryState
	prospects
}

// runCheck decides a check and writes the verdict to the ledger.
func (v *Service) runCheck(ctx context.Context, p *pendingCase) {
	r := p.Receipt.Value
	c := v.newCheckCase(p)
	defer v.jobs.SetDisputed(r.Job, r.Lease, false)
	defer v.providers.SetOwing(c.entry.Provider, r.Lease, false)
	if !v.examineUntilDecided(ctx, c) {
		return
	}
	if c.verdict.Result == record.CheckSkipped && v.buildsOnRefutedWork(ctx, c) {
		// The task's result is invalid in any case, because it builds on refuted work. This lease's own work is still
		// checked, because that decides whether its provider is paid.
		c = v.newCheckCase(p)
		c.onlyOwnWork = true
		if !v.examineUntilDecided(ctx, c) {
			return
		}
		if !c.verdict.Result.Rejects() {
			c.verdict = check.Verdict{Result: record.CheckTainted, Why: "the task has resumed from a refuted snapshot"}
		}
	}
	c.entry.Rerun = !c.run.Body.Pool && !c.run.Trace.Cut
	v.conclude(ctx, p, c.entry, c.verdict)
}

func (v *Service) newCheckCase(p *pendingCase) *checkCase {
	r := p.Receipt.Value
	entry := record.Check{Job: r.Job, Lease: r.Lease, Provider: p.Receipt.By(), Recheck: p.recheck, Order: p.order}
	return &checkCase{
		pendingCase: p, entry: entry, offered: map[uint64]record.Blob{}, tooSmall: map[device]bool{},
		needsChecker: v.isOwnResultInTeam(p),
	}
}

// buildsOnRefutedWork reports whether a task's result descends from a lease that another check has rejected by now.
// Such a result is known to be wrong, even if nobody can check its own lease.
func (v *Service) buildsOnRefutedWork(ctx context.Context, c *checkCase) bool {
	if c.Receipt.Value.Before == nil || c.run.Body.Pool || c.Job.Value.IsDurable() {
		return false
	}
	current, isResult := v.jobs.Unchecked(ctx, c.Receipt)
	return isResult && current.HasRefutedOrigin
}

// conclude writes an entry with the given verdict. Its Rerun field only says whether the task could run again.
func (v *Service) conclude(ctx context.Context, t *pendingCase, entry record.Check, verdict check.Verdict) {
	switch {
	case verdict.Result != record.CheckUnproven:
	case t.due != 0: // A bill is not paid without a trace that supports it.
		verdict.Result = record.CheckSuspect
	default:
		verdict.Result, verdict.Cause = record.CheckSkipped, check.NoData
	}
	entry.Result = verdict.Result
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
		c.verdict = uncheckable("the gateway has no checker")
		return nil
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
	if c.collectsFirst() {
		_ = v.collect(ctx, c) // The steps below read the outcome from c.errCollect.
	}
	for ctx.Err() == nil {
		if errors.Is(c.errCollect, errWrongState) {
			c.verdict = check.Verdict{Result: record.CheckFailed, Why: check.WhyWrongState}
			return nil
		}
		d := decide(c.facts)
		if d.disputed {
			v.jobs.SetDisputed(c.entry.Job, c.entry.Lease, true)
		}
		switch d.next {
		case stepAskChecker:
			c.opinions = append(c.opinions, v.askChecker(ctx, c))
		case stepRecompute:
			if v.awaitsOtherMachine(c) {
				c.verdict = skip(check.Overloaded, "the other machines are busy").Verdict
				return nil
			}
			c.own = v.recomputeHere(ctx, c)
			if errors.Is(c.own.err, errWithdrawn) {
				return errWithdrawn
			}
		case stepReferee:
			c.referee = v.seekProof(ctx, c)
		case stepRecomputeFromSnapshot:
			c.fromSnapshot = v.recomputeFromSnapshot(ctx, c)
		case stepAskProvider:
			c.repeated = v.askProvider(ctx, c)
		case stepNone:
			if d.Result.Accepts() && c.messages != nil {
				d.Verdict = v.checkLostRanks(ctx, c, d.Verdict)
			}
			v.enforce(ctx, c, d)
			return nil
		}
	}
	return ctx.Err()
}

// enforce copies a verdict into the case's entry, and acts on the providers that it concerns.
func (v *Service) enforce(ctx context.Context, c *checkCase, d decision) {
	c.verdict, c.entry.Checker, c.entry.Parts = d.Verdict, d.pay, d.parts
	if d.pay == v.env.ID { // A gateway gets only the fees, whichever of its devices has done the work.
		c.entry.Checker = record.NodeID{}
	}
	if d.distrust != (record.NodeID{}) {
		v.distrust(c, d.distrust)
	}
	if d.snapshotResult != 0 {
		v.blameSnapshot(ctx, c, d.snapshotResult)
	}
	if d.locate && d.Result != record.CheckUnproven { // Missing evidence proves no wrong result.
		v.suspend(c.entry.Provider, v.env.Now(), d.Result)
	}
	if d.locate && d.Result == record.CheckFailed {
		v.bisect(ctx, c)
	}
}

// blameSnapshot records a finding against the lease that began a task and saved a wrong state.
func (v *Service) blameSnapshot(ctx context.Context, c *checkCase, result record.CheckResult) {
	var provider record.NodeID
	q := wire.QueryRequest{Lease: c.origin.Lease}
	for e, err := range v.env.Ledger.Query(ctx, q) {
		if err != nil || e.Check != nil { // A lease has only one verdict.
			return
		}
		if e.Lease != nil {
			provider = e.Lease.Value.Bid.By()
		}
	}
	v.writeCheck(ctx, record.Check{Job: c.entry.Job, Lease: c.origin.Lease, Provider: provider, Result: result})
}
