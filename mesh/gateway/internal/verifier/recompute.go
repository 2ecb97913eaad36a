package verifier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/fleet"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// An executor runs a recomputation, on the gateway's CPU or on a checker. An error means that the run could not be
// done, and not that the provider's claim is wrong.
type executor func(context.Context, wire.Recomputation) (wire.Recomputed, error)

// here returns an executor that runs each recomputation on the gateway's CPU, with a time limit.
func (v *Service) here(c *checkCase, limit time.Duration) executor {
	return func(ctx context.Context, task wire.Recomputation) (wire.Recomputed, error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		run := c.run
		run.Recomputation = task
		run.Limit = max(limit, time.Hour) // A run counts the time that its task has waited only up to this limit.
		got, err := v.runner.Recompute(ctx, run)
		if err != nil {
			err = fmt.Errorf("no provider could check the task, nor the gateway's CPU within %v: %w",
				limit, cmp.Or(ctx.Err(), err))
		}
		return got, err
	}
}

// on returns the executor that uses a checker.
func (v *Service) on(c *checkCase, checker fleet.Checker) executor {
	return func(ctx context.Context, task wire.Recomputation) (wire.Recomputed, error) {
		ctx, cancel := context.WithTimeout(ctx, check.Timeout(c.Job.Value))
		defer cancel()
		long := time.AfterFunc(briefCheck, func() { v.standAside(c) })
		defer long.Stop()
		got, err := v.recomputeOn(ctx, c, task, checker.Key, checker.Devices, trace.Probe{})
		if err == nil && !task.ToCommitment && !c.claim.Answers(got) {
			err = errors.New("the checker's release cannot judge this trace")
		}
		return got, err
	}
}

// errTooLarge means that a recomputation has run out of memory.
var errTooLarge = errors.New("the task is too large")

// runPart runs and judges one part.
func runPart(ctx context.Context, p check.Part, run executor) *recomputation {
	got, err := run(ctx, p.Task)
	if err != nil {
		return &recomputation{err: err, timedOut: errors.Is(err, context.DeadlineExceeded)}
	}
	verdict := p.Judge(got)
	if verdict.Cause == check.TooLarge {
		return &recomputation{err: fmt.Errorf("%w: %s", errTooLarge, verdict.Why)}
	}
	spansLeases := got.Trace.Stepped && p.Task.Resume.Size == 0
	return &recomputation{verdict: verdict, got: got, spansLeases: spansLeases, part: p}
}

// runParts returns the first part that rejects the claim. It goes on after a part that cannot be run, so that such a
// part hides no other. The claim is accepted only if every part accepts it.
func runParts(ctx context.Context, parts []check.Part, run executor) *recomputation {
	var worst *recomputation
	for i, p := range parts {
		r := runPart(ctx, p, run)
		r.partial, r.parts = true, uint32(i+1)
		if r.verdict.Result.Rejects() {
			return r
		}
		if worst == nil || r.err != nil || worst.verdict.Result == record.CheckPassed {
			worst = r
		}
	}
	worst.parts = uint32(len(parts))
	return worst
}

// wholeTask returns the part that runs a case's task from its start, or the lease of a durable service.
func (c *checkCase) wholeTask() check.Part {
	if c.Job.Value.IsDurable() {
		return c.claim.WholePart(c.run.Recomputation, c.run.Resume)
	}
	return c.claim.WholePart(c.run.Recomputation, c.start)
}

// recompute runs a case's whole task on the gateway's CPU, for up to the given time.
func (v *Service) recompute(ctx context.Context, c *checkCase, limit time.Duration) *recomputation {
	begin := time.Now()
	run := v.here(c, limit)
	if limit > briefCheck {
		run = v.collectDuring(c, run, true)
	}
	own := runPart(ctx, c.wholeTask(), run)
	c.calls, c.took = own.got.Trace.Calls, time.Since(begin)
	return own
}

var errNoOrigin = errors.New("the snapshot from which the lease resumed is not here")

// recomputeFromSnapshot finds out whether a resumed lease is itself at fault for a rejected result. It repeats the run
// from the lease's origin, and so leaves out the work of earlier leases.
func (v *Service) recomputeFromSnapshot(ctx context.Context, c *checkCase) *recomputation {
	origin := c.origin.Blob
	if origin.Size == 0 || !v.data.Has([]record.Blob{origin}) {
		return &recomputation{err: errNoOrigin}
	}
	c.wholeSnapshot = c.origin.LeaseWork == c.origin.Used.Work
	partial := c.opinions[0].parts > 0
	if c.own.refutes() {
		partial = c.own.partial
	}
	part := c.claim.WholePart(c.run.Recomputation, origin)
	if partial {
		part = c.claim.IntervalPart(c.run.Recomputation, c.division.firstInterval(), origin)
	}
	var again *recomputation
	if c.own.refutes() { // A fine may follow, and a hired checker's word cannot justify a fine.
		again = v.runHere(ctx, c, part)
	} else {
		again = v.runAnywhere(ctx, c, part, c.entry.Provider)
	}
	switch {
	case again.err != nil && c.due == 0: // This check gets no further round.
		again.err = errNoOrigin
	case again.refutes() && !partial: // A bisection must also start from the origin.
		c.run.Resume, c.calls = origin, again.got.Trace.Calls
	}
	return again
}

// askProvider has a lease's provider repeat the part in which its only checker has found a difference. A provider that
// cannot arrive at its own result has refuted it.
func (v *Service) askProvider(ctx context.Context, c *checkCase) *recomputation {
	part := c.opinions[0].part
	if c.fromSnapshot.refutes() {
		part = c.fromSnapshot.part
	}
	bid := c.Lease.Value.Bid
	r := runPart(ctx, part, v.on(c, fleet.Checker{Key: bid.Key, Devices: bid.Value.Devices()}))
	c.metObstacle = c.metObstacle || wire.Is(r.err, wire.Unavailable)
	return r
}

// runAnywhere runs an additional part of a case on a checker that has already answered, on a new checker, or else on
// the gateway's CPU. The part repeats some provider's work, and the checker must be independent of that provider.
func (v *Service) runAnywhere(
	ctx context.Context, c *checkCase, part check.Part, provider record.NodeID,
) *recomputation {
	var checkers []fleet.Checker
	for _, o := range c.opinions {
		if o.answered() && v.MayCheck(o.node) && !c.hasFailed(o.Checker) {
			checkers = append(checkers, o.Checker)
		}
	}
	independent := v.providers.Checkers(c.Job, provider)
	checkers = append(checkers, v.hireCheckers(ctx, c)...)
	for _, x := range independent { // The case's own provider can repeat the work of another.
		if id := x.Key.ID(); id == c.entry.Provider && x.IsFree && v.MayCheck(id) && !c.hasFailed(x) {
			checkers = append(checkers, x)
		}
	}
	for _, checker := range checkers {
		isSame := func(x fleet.Checker) bool { return deviceOf(x) == deviceOf(checker) }
		if provider != c.entry.Provider && !slices.ContainsFunc(independent, isSame) {
			continue
		}
		r := runPart(ctx, part, v.on(c, checker))
		if r.err == nil {
			return r
		}
		v.noteIncapable(c, checker, r.err)
		if wire.Is(r.err, wire.Unavailable) {
			c.unavailable = append(c.unavailable, deviceOf(checker))
			c.metObstacle = c.metObstacle || checker.Key.ID() == c.entry.Provider
		}
	}
	return v.runHere(ctx, c, part)
}

// runHere runs a further part of a case on the gateway's CPU. After one has timed out there, no other is tried.
func (v *Service) runHere(ctx context.Context, c *checkCase, part check.Part) *recomputation {
	if c.exceedsGateway || c.failedHere {
		return &recomputation{err: errors.New("no checker could repeat the work of another lease")}
	}
	r := runPart(ctx, part, v.here(c, briefCheck))
	if r.timedOut {
		release, err := v.awaitLongSlot(ctx, c)
		r = &recomputation{err: err}
		if err == nil {
			r = runPart(ctx, part, v.here(c, check.IntervalLimit))
			release()
		}
	}
	if r.err != nil {
		c.failedHere = true
		c.needsChecker = true
		c.exceedsGateway = r.timedOut
	}
	return r
}
