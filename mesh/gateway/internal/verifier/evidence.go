package verifier

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/market/verify"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// This file collects the evidence for a drawn lease, and records its delivery. Nothing is required of the provider
// afterwards.

var (
	errUndelivered = errors.New("the provider has not delivered the evidence")
	errWrongState  = errors.New(check.WhyWrongState)
)

// collectsFirst reports whether to collect the evidence before recomputing anything. The gateway does so if the verdict
// is likely to take long, so that the provider need not stay online until then.
func (c *checkCase) collectsFirst() bool {
	r := c.Receipt.Value
	needsNoStates := !c.committed && r.Usage.Work >= delegatedWork
	// Only the gateway that has settled a durable service's lease can check it.
	return c.Job.Value.IsDurable() || c.large || c.isLong || needsNoStates || r.Phases.Run.Duration() > briefCheck
}

// collect fetches the evidence that a case still lacks from its provider, records the delivery, and sets c.parts to the
// parts that can now be recomputed. It makes at most one attempt in each round.
func (v *Service) collect(ctx context.Context, c *checkCase) error {
	if c.due == 0 || c.collected {
		return c.errCollect
	}
	c.collected = true
	c.parts, c.errCollect = nil, nil
	var drawn []check.Interval
	// The states are unnecessary only if a checker has confirmed the whole task. They are still required after a
	// checker's objection. Otherwise a provider could withhold them, leave its word against the checker's, and be paid.
	isConfirmed := slices.ContainsFunc(c.opinions, func(o opinion) bool { return o.confirms && o.parts == 0 })
	if c.committed && !isConfirmed {
		drawn, c.errCollect = v.drawIntervals(c)
	}
	if c.errCollect == nil {
		c.errCollect = v.deliver(ctx, c, drawn)
	}
	// If the gateway lacks the snapshot from which the lease resumed, the provider must reproduce its states from the
	// task's beginning. An honest provider then arrives at other states if an earlier lease was wrong. The mismatch
	// proves nothing, so the task is checked whole.
	if errors.Is(c.errCollect, errWrongState) && c.resumed && !v.holdsOrigin(c) {
		drawn = nil
		c.errCollect = v.deliver(ctx, c, drawn)
	}
	v.providers.SetOwing(c.entry.Provider, c.entry.Lease, errors.Is(c.errCollect, errUndelivered))
	if c.errCollect == nil {
		c.parts = v.heldParts(c, drawn)
	}
	return c.errCollect
}

// hasOpinionOnWhole reports whether a checker has run the whole task. Only another whole run can then test its answer.
func (c *checkCase) hasOpinionOnWhole() bool {
	return slices.ContainsFunc(c.opinions, func(o opinion) bool { return o.answered() && o.parts == 0 })
}

func (c *checkCase) usesParts() bool { return len(c.parts) > 0 && !c.hasOpinionOnWhole() }

// drawIntervals returns the intervals to examine. The provider cannot predict them, and a restart does not change them.
func (v *Service) drawIntervals(c *checkCase) (drawn []check.Interval, _ error) {
	beacon, err := record.Sign(v.env.Key, verify.Draw{Root: c.entry.Lease, Of: c.Receipt.Ref()})
	if err != nil {
		return nil, err
	}
	list := c.division.intervals
	for _, i := range check.DrawIntervals(list, rand.New(rand.NewChaCha8(beacon.Ref())).Uint64N) {
		drawn = append(drawn, list[i])
	}
	return drawn, nil
}

// deliver fetches the states at which the drawn intervals begin, and writes the Delivered entry.
func (v *Service) deliver(ctx context.Context, c *checkCase, drawn []check.Interval) error {
	lease := c.entry.Lease
	if v.isDelivered(lease) {
		return nil
	}
	var work record.Work
	for _, x := range drawn {
		work += x.Work
		if _, held := v.heldState(c, x); held {
			continue
		}
		v.standAside(c)
		if err := v.collectState(ctx, c, x.From); err != nil {
			return err
		}
	}
	entry := record.Delivered{Lease: lease}
	if len(drawn) > 0 && !c.resumed { // The check of a resumed run also repeats the work of earlier leases.
		entry.Share = uint32(record.MulDiv(uint64(work), 1e6, uint64(max(c.Receipt.Value.Usage.Work, 1))))
	}
	return v.env.Ledger.Write(ctx, record.Entry{
		Kind: record.TypeDelivered, Idem: follower.Idem("delivered", lease), Delivered: &entry,
	})
}

func (v *Service) isDelivered(lease record.Ref) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.delivered[lease]
}

// collectState fetches and stores a state to which the trace commits. Every failure counts against the provider as
// undelivered, except a lack of disk space on the gateway.
func (v *Service) collectState(ctx context.Context, c *checkCase, at trace.Commitment) error {
	if c.lacksRoom {
		return blob.ErrFull
	}
	// A provider that stalls this request is marked as owing evidence, like one that fails it, and gets no new work.
	slow := time.AfterFunc(env.TransferAllowance, func() { v.providers.SetOwing(c.entry.Provider, c.entry.Lease, true) })
	defer slow.Stop()
	state, err := v.requestState(ctx, c, at)
	c.lacksRoom = errors.Is(err, blob.ErrFull)
	switch {
	case c.lacksRoom || errors.Is(err, errWrongState):
		return err
	case err != nil:
		return fmt.Errorf("%w: %w", errUndelivered, err)
	}
	switch opens, err := v.runner.Opens(ctx, state, at); {
	case err != nil:
		return err
	case !opens:
		return errWrongState
	}
	return v.dossiers.update(c.entry.Job, c.entry.Lease, func(d *dossier) { d.States[at.Step] = state })
}

// requestState has the provider reproduce a committed state, and downloads it. It continues an interrupted download if
// the provider still offers that state.
func (v *Service) requestState(ctx context.Context, c *checkCase, at trace.Commitment) (record.Blob, error) {
	ctx, cancel := context.WithDeadline(ctx, time.Now().Add(wire.EvidencePeriod))
	defer cancel()
	task, bid := c.run.Recomputation, c.Lease.Value.Bid
	if state, offered := c.offered[at.Step]; offered {
		if err := v.data.FetchEvidence(ctx, c.Job, bid.By(), state); err == nil || errors.Is(err, blob.ErrFull) {
			return state, err
		}
	}
	task.Reproduce = &wire.Reproduction{Step: at.Step, Snapshots: c.division.snapshotsBefore(at)}
	if v.holdsOrigin(c) {
		task.Resume = c.division.origin
	}
	got, err := v.recomputeOn(ctx, c, task, bid.Key, bid.Value.Devices(), trace.Probe{})
	switch state := got.State; {
	case err != nil:
		return state, err
	case state.Size == 0 || state.Size > check.MaxStateBlob(at) || len(state.Key) != blobKeySize:
		return state, errWrongState
	}
	c.offered[at.Step] = got.State
	return got.State, v.data.FetchEvidence(ctx, c.Job, bid.By(), got.State)
}

// holdsOrigin reports whether the gateway has the snapshot from which a lease has resumed. A gateway that has taken the
// job over as a standby does not.
func (v *Service) holdsOrigin(c *checkCase) bool {
	origin := c.division.origin
	return origin.Size > 0 && v.data.Has([]record.Blob{origin})
}

// heldState returns the state from which an interval runs, and whether the gateway has it.
func (v *Service) heldState(c *checkCase, x check.Interval) (record.Blob, bool) {
	if x.IsFirst() {
		return c.start, true
	}
	state, known := v.dossiers.get(c.entry.Lease).States[x.From.Step]
	return state, known && v.data.Has([]record.Blob{state})
}

// heldParts returns a part to recompute for each drawn interval. For a resumed lease, it appends a part for everything
// before the lease's first commitment, which covers the earlier leases. It returns nil if the gateway lacks the
// starting state of a part, and the task is then checked whole.
func (v *Service) heldParts(c *checkCase, drawn []check.Interval) (parts []check.Part) {
	if c.resumed && len(drawn) > 0 {
		drawn = append(slices.DeleteFunc(drawn, check.Interval.IsFirst), c.division.firstInterval())
	}
	for _, x := range drawn {
		state, held := v.heldState(c, x)
		if !held {
			return nil
		}
		parts = append(parts, c.claim.IntervalPart(c.run.Recomputation, x, state))
	}
	return parts
}

// firstInterval returns the interval that ends at the lease's first commitment.
func (d division) firstInterval() check.Interval {
	if x := d.intervals[0]; !x.IsFirst() { // The origin is unknown.
		return check.Interval{To: x.From}
	}
	return d.intervals[0]
}

const blobKeySize = 32

// snapshotsBefore returns the snapshots from which the provider may be able to reach a commitment, oldest first.
func (d division) snapshotsBefore(c trace.Commitment) []record.Blob {
	const most = 64
	var list []record.Blob
	for _, s := range d.snapshots {
		if s.Used.Fuel < c.Fuel {
			list = append(list, s.Blob)
		}
	}
	list = list[max(len(list)-most, 0):]
	if d.origin.Size > 0 {
		list = slices.Insert(list, 0, d.origin)
	}
	return list
}
