package verifier

import (
	"context"
	"math/rand/v2"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/check"
)

// These constants limit the time of a check of parts. As with whole tasks, only one at a time may be long. That one can
// repeat the minute between two snapshots of a device that is 100 times as fast as the gateway's CPU.
const (
	longPartialCheck  = 2 * time.Hour
	briefPartialCheck = 5 * time.Minute
)

// A division says into which parts a task can be divided.
type division struct {
	segments []check.Segment
	byModule bool            // the module verifies requests or samples
	outputs  []record.Output // which it compares with its own
}

func (d division) exists() bool { return len(d.segments) > 0 || d.byModule }

// divide finds the parts of a case's task. A job with record.CheckAll has paid for whole checks.
func (v *Service) divide(c *checkCase, m record.Manifest) division {
	if c.claim.Mode == record.CheckAll || v.env.Level() < record.LevelBilling {
		return division{}
	}
	v.mu.Lock()
	origin := v.origins[c.entry.Lease].Blob
	v.mu.Unlock()
	if list := check.Segments(c.claim.Receipt, v.runner.Stored(m.Snapshots), origin); len(list) > 0 {
		return division{segments: list}
	}
	return division{byModule: v.runner.VerifiesParts(c.run, c.claim), outputs: m.Outputs}
}

// recomputeOrDraw runs a case's whole task if the gateway's CPU can do that within briefCheck, which also exposes a small
// task with an inflated bill. Otherwise it examines parts, which it draws only now that the provider has committed to all
// of them. The whole task gets more time only if that fails.
func (v *Service) recomputeOrDraw(ctx context.Context, c *checkCase) *recomputation {
	if !c.division.exists() || c.opinions[0].answered() { // A part could neither confirm nor overrule a checker.
		return v.recompute(ctx, c)
	}
	brief, cancel := context.WithTimeout(ctx, briefCheck)
	defer cancel()
	begin := time.Now()
	own := v.runHere(brief, c, false)
	if c.took = time.Since(begin); own.err == nil {
		return own
	}
	if own = v.checkParts(ctx, c); own.err == nil {
		return own
	}
	v.env.Log.Info("cannot check parts", "job", c.entry.Job.JobID(), "err", own.err)
	return v.recompute(ctx, c)
}

func (v *Service) checkParts(ctx context.Context, c *checkCase) *recomputation {
	limit := briefPartialCheck
	if v.long.CompareAndSwap(false, true) {
		defer v.long.Store(false)
		limit = longPartialCheck
	}
	own := new(recomputation)
	if d := c.division; d.byModule {
		own.verdict, own.parts, own.err = v.runner.CheckParts(ctx, c.run, c.claim,
			check.Draw{Outputs: d.outputs, Seed: rand.Uint64(), Limit: limit})
		return own
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	segment, n := check.DrawSegment(c.division.segments, rand.Uint64N)
	own.parts = uint32(n)
	own.verdict, own.err = v.runner.CheckSegment(ctx, c.run, c.claim, segment)
	return own
}
