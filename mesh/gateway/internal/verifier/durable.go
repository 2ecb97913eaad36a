package verifier

import (
	"context"
	"errors"
	"fmt"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/check"
)

// The lease of a durable service is checked like a whole task that begins at the lease's first snapshot. Earlier leases
// thus never take part in a check, and their data need not be kept.

// loadServiceLease completes the case of a durable service. It decides one that needs no recomputation.
func (v *Service) loadServiceLease(ctx context.Context, c *checkCase, m record.Manifest) (err error) {
	c.resumed = false
	l := check.ServiceLease{Job: c.Job, Lease: c.Lease, Manifest: m}
	if c.Origin != (record.Ref{}) {
		if l.Origin, err = v.states.LoadState(ctx, c.Job, c.Origin); err != nil {
			c.verdict = uncheckable(errNoOrigin.Error())
			return nil
		}
	}
	if c.claim.Untraced, err = v.hasUntracedCall(c.Task, m); err != nil {
		return err
	}
	if verdict, refuted := c.claim.Refuted(); refuted {
		c.verdict = verdict
		return nil
	}
	if err := v.fetchServiceData(ctx, c, m); err != nil {
		return err
	}
	why, err := v.runner.OpenLease(ctx, l, &c.claim, &c.run.Recomputation)
	if err == nil && why != "" {
		c.verdict = check.Verdict{Result: record.CheckFailed, Why: why}
	}
	return err
}

// fetchServiceData downloads a lease's large requests, and its snapshot if the provider has settled it by itself.
func (v *Service) fetchServiceData(ctx context.Context, c *checkCase, m record.Manifest) error {
	needed := record.MessageBlobs(m.Requests)
	if m.State != nil {
		needed = append(needed, m.State.Blob)
	}
	for _, b := range needed {
		if v.data.Has([]record.Blob{b}) {
			continue
		}
		v.standAside(c)
		err := v.data.FetchEvidence(ctx, c.Job, c.entry.Provider, b)
		if err != nil && !errors.Is(err, blob.ErrFull) && !v.isDelivered(c.entry.Lease) {
			err = fmt.Errorf("%w: %w", errUndelivered, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// hasUntracedCall reports whether the tenant has reported a signed reply from a durable service's lease that is missing
// from the lease's trace. It is the counterpart of isUntraced.
func (v *Service) hasUntracedCall(t Task, m record.Manifest) (_ bool, err error) {
	l := check.ServiceLease{Job: t.Job, Lease: t.Lease, Manifest: m}
	if t.Origin != (record.Ref{}) {
		if l.Origin, err = v.states.ReadState(t.Origin); err != nil {
			return false, err
		}
	}
	heads := map[uint64][]record.Ref{}
	run, provider := record.RunOf(t.Lease), t.Receipt.By()
	v.mu.Lock()
	for _, d := range v.reports[t.Job.Ref()].list {
		if d.provider == provider && d.lease == run {
			heads[d.call] = append(heads[d.call], d.head)
		}
	}
	v.mu.Unlock()
	traced, err := v.runner.TracesCalls(l, heads)
	return !traced && err == nil, err
}

// pendingChecks returns how many of a provider's leases of a job await their verdict. Draw counts these as passed for a
// durable service. Otherwise, while one slow check kept the provider on probation, every new lease would be drawn, and
// each of their snapshots would have to be stored.
func (v *Service) pendingChecks(job record.Ref, provider record.NodeID) (n uint32) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, c := range v.queue.pending {
		if c.Receipt.Value.Job == job && c.Receipt.By() == provider {
			n++
		}
	}
	return n
}
