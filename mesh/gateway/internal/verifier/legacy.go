package verifier

import (
	"context"
	"errors"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/market/verify"
)

// This file and legacy_intervals.go hold the rules for leases that were settled below record.LevelDelivery. Their pay
// is not held for long, so a check has one attempt, fetches evidence as it goes, and is skipped if it cannot decide.

// These constants limit the time for checking a task in segments, requests or samples. Only one such check at a time
// may use the long limit. That limit suffices to repeat one minute, the time between two snapshots, of a device that is
// 100 times as fast as the gateway's CPU.
const (
	longPartialCheck  = 2 * time.Hour
	briefPartialCheck = 5 * time.Minute
)

// recomputeLegacy continues a check whose first, short run on the gateway's CPU has not reached a verdict. It
// recomputes parts of the task if it can, and otherwise gives the whole task an hour.
func (v *Service) recomputeLegacy(ctx context.Context, c *checkCase, own *recomputation) *recomputation {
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
	// If a checker has answered, parts of another kind could neither confirm nor overrule its answer.
	if !c.opinions[0].answered() {
		parts := v.checkLegacyParts(ctx, c)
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
	return v.recompute(ctx, c, time.Hour)
}

func (v *Service) checkLegacyParts(ctx context.Context, c *checkCase) *recomputation {
	select {
	case v.long <- struct{}{}:
		defer v.releaseLongSlot()
		return v.checkParts(ctx, c, longPartialCheck)
	default:
		return v.checkParts(ctx, c, briefPartialCheck)
	}
}

// unexamined returns the verdict for a task whose data could not be loaded. If the provider has settled the lease
// without a gateway, no gateway has seen the evidence, so the provider must supply it or refund the tenant.
func (v *Service) unexamined(ctx context.Context, t Task, why error) check.Verdict {
	skipped := check.Verdict{Result: record.CheckSkipped, Why: why.Error(), Cause: check.NoData}
	if !t.Redeemed || v.data.IsErased(t.Job.Ref()) {
		return skipped
	}
	if body, m, _ := v.data.LoadResult(ctx, t.Job, t.Receipt); body.Module.Ref != (record.Ref{}) &&
		(m.Trace == nil || !v.data.Has(receipt.Outputs(m))) {
		return check.Verdict{Result: record.CheckSuspect, Why: why.Error()}
	}
	return skipped
}

// legacyUnproven returns the verdict on a result whose provider has not supplied the evidence.
func (v *Service) legacyUnproven(t Task, why string) check.Verdict {
	if v.env.Level() < record.LevelEvidence {
		return check.Verdict{Result: record.CheckSkipped, Why: why, Cause: check.NoEvidence}
	}
	v.noteLapse(t)
	return check.Verdict{Result: record.CheckUnproven, Why: why, Cause: check.NoEvidence}
}

// A lapse is a result for which a provider has not supplied the evidence.
type lapse struct {
	at     record.Millis
	tenant record.NodeID
}

// noteLapse suspends a provider that has again not supplied evidence. A lease that began before the earlier lapse does
// not count, since one outage can affect many. Neither does another unbilled lease of the same tenant, since a module
// may be able to crash its worker.
func (v *Service) noteLapse(t Task) {
	bid, now := t.Lease.Value.Bid, v.env.Now()
	billed := t.Receipt.Value.Usage.Billable() > 0
	v.mu.Lock()
	earlier, known := v.lapses[bid.By()]
	recurs := known && bid.Value.Expires > earlier.at && (billed || earlier.tenant != t.Job.By())
	if !known || recurs {
		v.lapses[bid.By()] = lapse{now, t.Job.By()}
	}
	v.mu.Unlock()
	if !recurs {
		return
	}
	period := record.Millis(suspectPeriod)
	if billed && t.Job.Value.HasEvidence() {
		period = verify.WithholdingSuspension
	}
	v.env.Log.Warn("provider suspended", "node", bid.By().Short(), "why", "it has again not supplied evidence")
	v.providers.Suspend(bid.By(), now+period)
}
