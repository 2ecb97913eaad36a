package verifier

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/gateway/internal/relaylog"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/internal/delivery"
	"idlemesh/mesh/market/verify"
)

// load reads the task's inputs and the provider's claim. It decides a case that needs no recomputation.
func (v *Service) load(ctx context.Context, c *checkCase) error {
	if c.messages != nil && !c.messages.IsComplete() { // Without all messages, nobody can reproduce a state.
		c.verdict = uncheckable(relaylog.ErrIncomplete.Error())
		return nil
	}
	if c.isLoaded {
		return nil
	}
	terms, r := c.Job.Value, c.Receipt.Value
	body, m, err := v.data.LoadResult(ctx, c.Job, c.Receipt)
	c.run.Body = body
	switch {
	case err != nil && v.lacksOutputs(c, m, err):
		return fmt.Errorf("%w: %w", errUndelivered, err)
	case err != nil:
		return err
	case body.Secrets != nil:
		c.verdict = uncheckable("the task has secrets")
		return nil
	case m.Trace == nil && r.End == record.Exited:
		c.verdict = check.Verdict{Result: record.CheckFailed, Why: "the provider sent no trace"}
		return nil
	case m.Trace == nil && r.Usage.Billable() == 0 && len(v.deliveredHeads(r.Job, r.Lease, c.entry.Provider)) == 0:
		c.verdict = uncheckable(fmt.Sprintf("the task ended as %v before it did any work", r.End))
		return nil
	case m.Trace == nil:
		why := fmt.Sprintf("the task ended as %v without a trace", r.End)
		c.verdict = check.Verdict{Result: record.CheckUnproven, Why: why}
		return nil
	}
	if r.Before != nil { // A lease that was given a snapshot runs again without it if both nodes have shut down.
		c.origin = v.dossiers.get(r.Lease).Origin
	}
	c.facts = facts{large: r.Usage.Work > maxOwnWork, tolerant: m.Trace.Tolerant, resumed: r.Before != nil,
		retried: r.Attempt > 1, spotCheck: rand.N(verify.SpotEvery) == 0}
	c.claim = check.Claim{Receipt: r, Trace: *m.Trace, Mode: terms.Check, Prefix: r.Interim()}
	c.run = check.Run{
		Job: c.Job, Shard: r.Shard, Recomputation: c.claim.Recomputation(body, c.Created), Worker: c.Job.By().String(),
		DeviceMemory: c.claim.DeviceMemory(terms),
	}
	if terms.NoRetention {
		c.run.Worker = r.Lease.String()
	}
	if terms.IsDurable() {
		err = v.loadServiceLease(ctx, c, m)
	} else if err = v.checkExchanges(c, m); err == nil && c.verdict.Result == 0 {
		c.division, err = v.divide(c, m)
	}
	if err != nil || c.verdict.Result != 0 {
		return err
	}
	v.skipRefutedWork(c)
	c.committed = len(c.division.intervals) > 0
	c.claim.Outputs, err = v.runner.HashOutputs(m)
	c.isLoaded = err == nil
	return err
}

// skipRefutedWork makes the check of an unfinished, resumed lease start at the lease's origin, if the work before that
// snapshot is already known to be wrong. Repeating the earlier work would only refute it again, and would say nothing
// about whether this lease's bill is right.
func (v *Service) skipRefutedWork(c *checkCase) {
	isDiscarded := c.HasRefutedOrigin && c.Receipt.Value.Interim() && !c.run.Body.Service && !c.run.Body.Pool
	if (isDiscarded || c.onlyOwnWork) && c.division.mustCommit && !c.tolerant && v.holdsOrigin(c) {
		c.resumed = false
		c.start = c.origin.Blob
		c.run.Resume = c.start
	}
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

// lacksOutputs reports whether a result could not be loaded because its provider has yet to hand it over.
func (v *Service) lacksOutputs(c *checkCase, m record.Manifest, why error) bool {
	hasBody := c.run.Body.Module.Ref != record.Ref{}
	hasOutputs := m.Trace != nil && v.data.Has(receipt.Outputs(m))
	return hasBody && !hasOutputs && !errors.Is(why, blob.ErrFull) && !v.isDelivered(c.entry.Lease)
}

// uncheckable returns the verdict on a task that no checker could ever examine.
func uncheckable(why string) check.Verdict {
	return check.Verdict{Result: record.CheckSkipped, Why: why, Cause: check.NoData}
}
