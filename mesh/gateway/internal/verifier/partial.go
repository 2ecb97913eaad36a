package verifier

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/check"
)

// These constants limit the time of a check of segments, requests or samples. As with whole tasks, only one at a time
// may be long. That one can repeat the minute between two snapshots of a device that is 100 times as fast as the
// gateway's CPU.
const (
	longPartialCheck  = 2 * time.Hour
	briefPartialCheck = 5 * time.Minute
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
	case c.claim.Mode == record.CheckAll || v.env.Level() < record.LevelBilling:
		return d, nil
	case c.Job.Value.HasEvidence() && v.env.Level() >= record.LevelEvidence:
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

// recomputeOrDraw runs a case's whole task if the gateway's CPU can do that within briefCheck. Otherwise it examines
// parts, which it draws only now that the provider has committed to all of them. A task without parts gets its full
// time limit. None of that depends on the bill, which is the provider's word.
func (v *Service) recomputeOrDraw(ctx context.Context, c *checkCase) *recomputation {
	limit := check.Timeout(c.Job.Value)
	if c.claim.Mode == record.CheckAll {
		return v.recompute(ctx, c, limit)
	}
	own := v.recompute(ctx, c, briefCheck)
	if own.err == nil {
		return own
	}
	isOneInterval := c.division.mustCommit && !c.committed && own.timedOut && (!c.resumed || c.origin.Blob.Size > 0)
	if isOneInterval {
		c.division.intervals = []check.Interval{{Work: c.claim.Receipt.Usage.Work}}
	}
	if len(c.division.intervals) > 0 {
		own = v.checkIntervals(ctx, c)
		if own.verdict.Cause != check.TooLarge {
			return own
		}
	}
	// Another kind of part could neither confirm nor overrule a checker.
	if !c.opinions[0].answered() {
		parts := v.checkParts(ctx, c)
		if parts.err == nil {
			return parts
		}
		if !errors.Is(parts.err, errNoParts) {
			v.env.Log.Info("cannot check parts", "job", c.entry.Job.JobID(), "err", parts.err)
		}
	}
	if !own.timedOut {
		return own
	}
	release, err := v.awaitLongSlot(ctx, c)
	if err != nil {
		return &recomputation{err: err}
	}
	defer release()
	return v.recompute(ctx, c, limit)
}

var errNoParts = errors.New("the task has no parts")

// checkParts examines a case's bill and its segments, requests or samples, as far as it has such.
func (v *Service) checkParts(ctx context.Context, c *checkCase) *recomputation {
	limit := briefPartialCheck
	if v.tryLongSlot() {
		defer v.releaseLongSlot()
		limit = longPartialCheck
	}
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
