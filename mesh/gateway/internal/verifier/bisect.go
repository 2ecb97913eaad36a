package verifier

import (
	"context"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/work"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// A round of bisection may take probeSlowdown times as long as the recomputation, plus probeAllowance. It hashes all
// device memory several times, and a provider may have to download the inputs again.
const (
	probeSlowdown  = 4
	probeAllowance = time.Minute
	busyAllowance  = 5 * time.Second // how long a provider may be without a free slot
)

// prober puts probes to a provider. The last argument is how long a recomputation of the task has taken.
func (v *Service) prober(c *checkCase, to record.PublicKey, on record.DeviceSet, took time.Duration) check.Prober {
	return func(ctx context.Context, p trace.Probe) (got wire.Recomputed, err error) {
		ctx, cancel := context.WithTimeout(ctx, probeSlowdown*took+probeAllowance)
		defer cancel()
		begin := time.Now()
		busy := func(err error) bool { return wire.Is(err, wire.Unavailable) && time.Since(begin) < busyAllowance }
		err = work.Retry(ctx, busy, func() error {
			got, err = v.recomputeOn(ctx, c, c.run.Recomputation, to, on, p)
			return err
		})
		return got, err
	}
}

// findFault bisects between the lease's provider and a reference. It returns only a call that the provider has signed.
func (v *Service) findFault(
	ctx context.Context, c *checkCase, calls uint64, took time.Duration, reference check.Prober,
) check.Fault {
	bid := c.Lease.Value.Bid
	took = max(took, c.Receipt.Value.Phases.Run.Duration())
	ask := v.prober(c, bid.Key, bid.Value.Devices(), min(took, time.Hour))
	accused := func(ctx context.Context, p trace.Probe) (wire.Recomputed, error) {
		got, err := ask(ctx, p)
		c.bisectionWaits = wire.Is(err, wire.Unavailable)
		return got, err
	}
	f, err := check.Locate(ctx, calls, accused, reference)
	if err != nil {
		c.verdict.Why += "; bisection: " + err.Error()
	}
	if f.Call != nil && (f.Call.By() != c.Receipt.By() || f.Call.Value.Lease != c.entry.Lease) {
		f.Call = nil
	}
	return f
}

// recordFault adds a fault to a finding, and keeps the opening of its call for an appeal.
func (v *Service) recordFault(c *checkCase, f check.Fault, opening record.Blob) {
	c.entry.Fault, c.entry.Rounds = f.Index, f.Rounds
	if f.Call != nil && opening.Size > 0 && v.keepOpening(c, opening) == nil {
		c.entry.Call = f.Call
	}
}

// bisect locates the wrong kernel call of a task that the gateway has recomputed itself. The finding stands even if the
// provider does not answer.
func (v *Service) bisect(ctx context.Context, c *checkCase) {
	var opening record.Blob
	f := v.findFault(ctx, c, c.calls, c.took, func(ctx context.Context, p trace.Probe) (wire.Recomputed, error) {
		run := c.run
		run.Probe = p
		if p.Open > 0 {
			run.Opening = &opening
		}
		return v.runner.Recompute(ctx, run)
	})
	v.recordFault(c, f, opening)
}

// seekProof has the provider and the first checker bisect their runs, and runs the one kernel call on which they
// differ.
func (v *Service) seekProof(ctx context.Context, c *checkCase) proof {
	first := c.opinions[0]
	var opening record.Blob
	// Each probe of the bisection runs the task from its beginning. The checker may have run only parts, so the
	// provider's reported run time is also used to estimate how long a probe takes.
	took := max(first.took, min(c.Receipt.Value.Phases.Run.Duration(), time.Hour))
	ask := v.prober(c, first.Key, first.Devices, took)
	reference := func(ctx context.Context, p trace.Probe) (wire.Recomputed, error) {
		got, err := ask(ctx, p)
		opening = got.Opening
		if wire.Is(err, wire.Unavailable) {
			c.unavailable = append(c.unavailable, deviceOf(first.Checker))
		}
		return got, err
	}
	f := v.findFault(ctx, c, first.got.Trace.Calls, first.took, reference)
	if f.Call == nil || opening.Size == 0 || opening.Size > trace.MaxOpening {
		return proofFailed
	}
	a, err := v.runner.RunOpening(ctx, opening)
	switch claim := f.Call.Value; {
	case err != nil || a.Before != claim.Before:
		return proofFailed
	case a.After == claim.After: // The checker has given another result for this call, so its opinion is void.
		v.distrust(c, first.node)
		c.opinions = slices.DeleteFunc(c.opinions[1:], func(o opinion) bool { return !o.answered() })
		return proofUntried
	}
	v.recordFault(c, f, opening)
	return proofFound
}
