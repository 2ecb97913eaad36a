package verifier

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/check"
)

// A division says into which parts a task can be divided.
type division struct {
	intervals []check.Interval
	snapshots []record.Snapshot // from which the provider may reproduce the state of an interval
	origin    record.Blob       // from which the first interval runs
	// The mustCommit field is true if only a short run can lack commitments. Such a run is a single interval.
	mustCommit bool

	segments []check.Segment
	byModule bool            // the module verifies requests or samples
	outputs  []record.Output // which it compares with its own
	metered  bool            // the bill can be verified without computing
}

// divide finds the parts of a case's task. A job with record.CheckAll has paid for whole checks.
func (v *Service) divide(c *checkCase, m record.Manifest) (d division, err error) {
	switch {
	case c.claim.Mode == record.CheckAll:
		return d, nil
	case c.Job.Value.HasEvidence():
		d.snapshots, d.origin = m.Snapshots, c.origin.Blob
		d.mustCommit = v.runner.MustCommit(c.run, c.claim)
		d.metered = !d.mustCommit && v.runner.CanMeter(c.run)
		d.intervals, err = v.runner.Intervals(c.claim, d.origin)
	default:
		d.segments = check.Segments(c.claim.Receipt, v.runner.Stored(m.Snapshots), c.origin.Blob)
	}
	if len(d.segments) == 0 {
		d.byModule, d.outputs = v.runner.VerifiesParts(c.run, c.claim), m.Outputs
	}
	return d, err
}

// recomputeHere examines a case on the gateway's CPU. It runs the whole task if that takes less than briefCheck, and
// otherwise its parts. The limits do not depend on the bill, which is the provider's word.
func (v *Service) recomputeHere(ctx context.Context, c *checkCase) *recomputation {
	if c.claim.Mode == record.CheckAll {
		return v.recompute(ctx, c, check.Timeout(c.Job.Value))
	}
	if !c.isLong {
		own := v.recompute(ctx, c, briefCheck)
		if own.err == nil {
			return own
		}
		c.isLong = true
	}
	errStates := v.collect(ctx, c)
	lacksStates := c.lacksStates()
	if errors.Is(errStates, errWrongState) || c.awaitsStates(v.env.Now()) || lacksStates && c.triedWhole {
		return &recomputation{err: errStates}
	}
	release, err := v.awaitLongSlot(ctx, c)
	if err != nil {
		return &recomputation{err: err}
	}
	defer release()
	own := v.recomputeAtLength(ctx, c)
	if lacksStates && own.err != nil {
		c.triedWhole = true
		own.err = errStates
	}
	return own
}

// recomputeAtLength recomputes a case's parts on the gateway's CPU, or else its whole task, with a long time limit.
// Only one such run may be active at a time, so the caller must hold the slot from awaitLongSlot.
func (v *Service) recomputeAtLength(ctx context.Context, c *checkCase) *recomputation {
	partsTimedOut := false
	switch {
	case c.usesParts():
		own := runParts(ctx, c.parts, v.here(c, check.IntervalLimit))
		if own.err == nil {
			return own
		}
		partsTimedOut = own.timedOut
	// If a checker has answered, parts of another kind could neither confirm nor overrule its answer.
	case !c.opinions[0].answered() && !c.division.mustCommit:
		own := v.checkParts(ctx, c, check.IntervalLimit)
		if own.err == nil {
			return own
		}
		if !errors.Is(own.err, errNoParts) {
			v.env.Log.Info("cannot check parts", "job", c.entry.Job.JobID(), "err", own.err)
		}
	}
	own := v.recompute(ctx, c, check.IntervalLimit)
	// A run that has timed out is not repeated, unless states may yet arrive that make it shorter.
	own.timedOut = (own.timedOut || partsTimedOut) && c.errCollect == nil
	return own
}

var errNoParts = errors.New("the task has no parts")

// checkParts examines a case's bill and its segments, requests or samples, as far as it has such.
func (v *Service) checkParts(ctx context.Context, c *checkCase, limit time.Duration) *recomputation {
	own := &recomputation{partial: true}
	d := c.division
	if d.metered {
		verdict, err := v.runner.CheckBill(ctx, c.run, c.claim, limit)
		if err != nil {
			v.env.Log.Info("cannot check the bill", "job", c.entry.Job.JobID(), "err", err)
		} else if verdict.Result.Rejects() {
			own.verdict = verdict
			return own
		}
	}
	if !d.byModule && len(d.segments) == 0 {
		own.err = errNoParts
		return own
	}
	if d.byModule {
		own.verdict, own.parts, own.err = v.runner.CheckParts(ctx, c.run, c.claim,
			check.Draw{Outputs: d.outputs, Seed: rand.Uint64(), Limit: limit})
		return own
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	segment, n := check.DrawSegment(d.segments, rand.Uint64N)
	own.parts = uint32(n)
	own.verdict, own.err = v.runner.CheckSegment(ctx, c.run, c.claim, segment)
	return own
}
