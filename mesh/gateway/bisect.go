package gateway

import (
	"context"
	"errors"
	"time"

	"idlemesh/ledger/record"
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
func (g *Gateway) prober(c *checkCase, to record.PublicKey, on record.DeviceSet, took time.Duration) check.Prober {
	return func(ctx context.Context, p trace.Probe) (got wire.Recomputed, err error) {
		ctx, cancel := context.WithTimeout(ctx, probeSlowdown*took+probeAllowance)
		defer cancel()
		begin := time.Now()
		busy := func(err error) bool { return isUnavailable(err) && time.Since(begin) < busyAllowance }
		err = retry(ctx, busy, func() error {
			got, err = g.recomputeOn(ctx, c, to, on, p)
			return err
		})
		return got, err
	}
}

// findFault bisects between the lease's provider and a reference. It returns only a call that the provider has signed.
func (g *Gateway) findFault(
	ctx context.Context, c *checkCase, calls uint64, took time.Duration, reference check.Prober,
) check.Fault {
	bid := c.lease.Value.Bid
	took = max(took, c.receipt.Value.Phases.Run.Duration())
	f, err := check.Locate(ctx, calls, g.prober(c, bid.Key, bid.Value.Devices(), min(took, time.Hour)), reference)
	if err != nil {
		c.why += "; bisection: " + err.Error()
	}
	if f.Call != nil && (f.Call.By() != c.receipt.By() || f.Call.Value.Lease != c.lease.Ref()) {
		f.Call = nil
	}
	return f
}

// recordFault adds a fault to a finding, and keeps the opening of its call for an appeal.
func (g *Gateway) recordFault(c *checkCase, f check.Fault, opening record.Blob) {
	c.entry.Fault, c.entry.Rounds = f.Index, f.Rounds
	if f.Call != nil && opening.Size > 0 && g.keepOpening(c, opening) == nil {
		c.entry.Call = f.Call
	}
}

// bisect locates the wrong kernel call of a task that the gateway has recomputed itself. The finding stands even if the
// provider does not answer.
func (g *Gateway) bisect(ctx context.Context, c *checkCase, calls uint64, took time.Duration) {
	var opening record.Blob
	f := g.findFault(ctx, c, calls, took, func(ctx context.Context, p trace.Probe) (wire.Recomputed, error) {
		run := c.run
		if run.Probe = p; p.Open > 0 {
			run.Opening = &opening
		}
		return g.cfg.Checker.Recompute(ctx, run)
	})
	g.recordFault(c, f, opening)
}

// referee decides between a provider and a checker that contradicts it, for a task that the gateway cannot recompute. The
// two bisect, and the gateway runs the one kernel call on which they differ. Only that proof leads to a fine. Without it,
// a second checker decides whether the tenant is refunded.
func (g *Gateway) referee(ctx context.Context, c *checkCase, first opinion) error {
	g.holdOpen(c.job.ref, c.lease.Ref(), true)
	var opening record.Blob
	ask := g.prober(c, first.key, first.Devices, first.took)
	reference := func(ctx context.Context, p trace.Probe) (wire.Recomputed, error) {
		got, err := ask(ctx, p)
		opening = got.Opening
		return got, err
	}
	f := g.findFault(ctx, c, first.got.Trace.Calls, first.took, reference)
	if f.Call != nil && opening.Size > 0 && opening.Size <= trace.MaxOpening {
		a, err := g.cfg.Checker.RunOpening(ctx, opening)
		if claim := f.Call.Value; err == nil && a.Before == claim.Before && a.After != claim.After {
			c.entry.Result, c.entry.Checker, c.why = record.CheckFailed, first.Node, "a kernel call is wrong"
			g.recordFault(c, f, opening)
			return nil
		}
	}
	second, asked := g.askChecker(ctx, c, first.Node)
	switch {
	case second.confirms:
		g.assessChecker(c, first.Node, false)
		c.entry.Result = record.CheckPassed
	case !asked || second.got.Trace.Chain != first.got.Trace.Chain || second.got.Outputs != first.got.Outputs:
		return errors.New("a checker contradicts the provider, but has no proof, and no other checker agrees")
	default:
		c.outvote()
	}
	c.entry.Checker = second.Node
	return nil
}

// outvote rejects a result that two checkers contradict without a proof.
func (c *checkCase) outvote() {
	c.entry.Result, c.why = record.CheckSuspect, "two checkers contradict the provider"
	if c.receipt.Value.Before != nil {
		c.entry.Result, c.why = record.CheckTainted, "two checkers contradict a task that resumed from a snapshot"
	}
}
