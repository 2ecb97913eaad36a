package executor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/delivery"
	"idlemesh/mesh/provider/internal/draws"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/internal/owed"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// This file implements the handover, which ends a durable service's current lease at a snapshot.

// handOverPause is the time between a failed handover and the next try.
const handOverPause = time.Second

var errGatewayIsFull = errors.New("the gateway has no room for its snapshot")

// handOverAll hands a durable service's snapshots to the gateway as they appear, skipping any that a newer one has
// replaced. Each ends the current lease, and the run goes on under a renewed one. It returns when a lease is not
// renewed or c.ctx is cancelled.
func (c *chain) handOverAll() {
	for {
		select {
		case <-c.added:
		case <-c.ctx.Done():
			return
		}
		c.mu.Lock()
		s := c.latest
		c.latest = nil
		c.mu.Unlock()
		if s == nil {
			continue
		}
		if !c.handOver(s) {
			c.retire(s)
			return
		}
		c.advance(s)
	}
}

// handOver uploads a snapshot to the gateway, ends the current lease there with a receipt, and reports whether the
// lease has been renewed. It retries a failed upload until c.ctx is cancelled, but gives the service up if this node's
// own disk is the cause.
func (c *chain) handOver(s *savedState) bool {
	ex, l := c.run.ex, c.run.l
	for hasWarned := false; ; hasWarned = true {
		end, err := c.uploadAndSign(s)
		switch {
		case err == nil:
			l.SetUnsaved("")
			l.EndAtSnapshot(end, s.used)
			return l.AwaitRenewal(c.ctx) == nil
		case errors.Is(err, errGatewayIsFull):
			l.SetUnsaved(err.Error())
		case errors.Is(err, blob.ErrFull):
			l.Cancel(lease.ErrNoRoom)
		}
		if !hasWarned && c.ctx.Err() == nil {
			ex.env.Log.Warn("cannot upload snapshot; will retry", "job", l.Job.Ref().JobID(), "err", err)
		}
		if !delay.Sleep(c.ctx, handOverPause) {
			return false
		}
	}
}

// advance makes a snapshot the starting state of the lease that has just begun, and discards the older data.
func (c *chain) advance(s *savedState) {
	c.run.l.Messages.DropRequests(s.Calls)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.run.ex.env.Blobs.Discard(c.origin.refs()...)
	c.origin.release()
	c.lease, c.origin = c.run.l.Current().Ref(), *s
	c.events, c.dropped = slices.Clone(c.events[s.events-c.dropped:]), s.events
	c.run.l.HoldBack(false)
	if c.latest == nil {
		close(c.isSent)
		c.isSent = nil
	}
}

// uploadAndSign gives the gateway a snapshot and the trace that leads to it, and returns the event with the lease's
// receipt. The uploaded blobs stay held together with the snapshot, because a standby gateway may still ask for them.
func (c *chain) uploadAndSign(s *savedState) (end wire.LeaseEvent, _ error) {
	ex, l, store := c.run.ex, c.run.l, c.run.ex.env.Blobs
	replies, releaseReplies := l.Messages.HoldReplies(s.Calls)
	defer releaseReplies()
	s.Replies = replies
	m, err := c.manifestAt(s)
	if err != nil {
		return end, err
	}
	sealed, err := ex.sealManifest(l, m)
	if err != nil {
		return end, err
	}
	manifest, err := store.PutBytes(sealed)
	if err != nil {
		return end, err
	}
	refs := []record.Ref{manifest}
	for _, b := range s.Blobs() {
		refs = append(refs, b.Ref)
	}
	if m.Trace != nil && m.Trace.Events.Size > 0 {
		refs = append(refs, m.Trace.Events.Ref)
	}
	release := store.Hold(refs...)
	s.others = slices.DeleteFunc(slices.Clone(refs), func(ref record.Ref) bool { return ref == s.Blob.Ref })
	err = ex.erasures.AddOutput(l.Job, manifest)
	if err == nil {
		err = l.WithGateway(c.ctx, func(ctx context.Context, gateway record.NodeID) error {
			return ex.Push(ctx, refs, gateway)
		})
		if lease.IsOutOfSpace(err) {
			err = fmt.Errorf("%w: %w", errGatewayIsFull, err)
		}
	}
	if err == nil {
		end, err = c.signRenewal(s, m, manifest)
	}
	if err != nil {
		store.Discard(s.others...)
		release()
		return end, err
	}
	l.SetReceipt(end.Receipt.Value, refs[1:])
	s.release()
	s.release = release
	return end, nil
}

// manifestAt returns the manifest of a lease that ends at a snapshot. It completes the snapshot's record.
func (c *chain) manifestAt(s *savedState) (m record.Manifest, err error) {
	c.mu.Lock()
	origin, events := c.origin, c.events[:s.events-c.dropped]
	c.mu.Unlock()
	s.Used = origin.Used
	own := c.run.ex.usage(usageSince(s.used, origin.used))
	s.Used.Meter, s.Used.Memory = own.Meter, own.Memory
	s.Used.Work += own.Work
	s.Used.Fuel += own.Fuel
	s.Used.FLOP += own.FLOP
	s.Used.Bytes += own.Bytes
	m.State, m.Requests = &s.Snapshot, c.oweRequests(s.Calls)
	if s.trace == nil {
		return m, nil
	}
	current := c.run.l.Current()
	s.Delivered = delivery.HeadAt(current, origin.Snapshot)
	for d, err := range delivery.Chain(current, origin.Snapshot, bytes.NewReader(events)) {
		if err != nil {
			return m, err
		}
		s.Delivered = d.Head()
	}
	m.Trace = cutAt(s.trace)
	if len(events) <= maxInlineEvents {
		m.Trace.Inline = events
		return m, nil
	}
	if m.Trace.Events, err = blob.PutEncrypted(c.run.ex.env.Blobs.PutBytes, events); err != nil {
		return m, err
	}
	return m, c.run.ex.erasures.AddOutput(c.run.l.Job, m.Trace.Events.Ref)
}

// oweRequests returns the large requests up to the call with the number upTo. It keeps them in the store for as long as
// a check of the current lease may ask for them.
func (c *chain) oweRequests(upTo uint64) []record.Message {
	l := c.run.l
	list := l.Messages.Requests(upTo)
	if len(list) == 0 || l.Job.Value.Check == record.Unchecked {
		return nil
	}
	var data owed.Lease
	for _, m := range list {
		data.Requests = append(data.Requests, m.Blob.Ref)
	}
	draws.Keep(c.run.ex.env, l, data)
	return list
}

// signRenewal returns the event that ends the current lease at a snapshot, and bids for the next one.
func (c *chain) signRenewal(s *savedState, m record.Manifest, manifest record.Ref) (wire.LeaseEvent, error) {
	ex := c.run.ex
	r := c.savedReceipt(s.used, s.at)
	r.Outputs = manifest
	r.Relaxed = s.used.Relaxed || m.Trace != nil && m.Trace.Tolerant
	receipt, errReceipt := record.Sign(ex.env.Key, r)
	bid := c.run.l.Signed.Value.Bid.Value
	bid.Expires = ex.env.Now() + lease.UndeliveredTTL
	renewal, errBid := record.Sign(ex.env.Key, bid)
	return wire.LeaseEvent{Receipt: &receipt, Renewal: &renewal}, errors.Join(errReceipt, errBid)
}

// savedReceipt returns the receipt of the current lease, if it ends when the run has used the given resources.
func (c *chain) savedReceipt(used sandbox.Usage, at record.Millis) record.Receipt {
	ex, l := c.run.ex, c.run.l
	own := usageSince(used, c.origin.used)
	r := ex.receipt(l, c.run, c.run.body, sandbox.Result{})
	r.End, r.Usage, r.Before = record.Saved, ex.usageWithRent(l, own), c.before()
	r.Exit = r.ExitCode()
	r.Started, r.Phases = c.timesUntil(at)
	r.Issued = uint64(ex.env.Now() / 1000)
	return r
}

// before returns the service's usage before the current lease, for the receipt's field Before. It is nil if the lease
// did not start from a snapshot.
func (c *chain) before() *record.Usage {
	if c.origin.Blob.Size == 0 {
		return nil
	}
	return new(c.origin.Used)
}

// timesUntil returns the Started and Phases of the current lease's receipt.
func (c *chain) timesUntil(end record.Millis) (record.Millis, record.Phases) {
	return c.origin.at, record.Phases{Run: end - c.origin.at}
}

// endForGood prepares the final receipt of a service that has ended and will not resume. It returns the usage since the
// last snapshot, which no earlier lease has billed.
func (c *chain) endForGood(used sandbox.Usage) (sandbox.Usage, error) {
	if err := c.finish(); err != nil {
		return used, err
	}
	c.run.before = c.before()
	out := &eventsOutput{run: c.run}
	_, err := out.Write(c.events)
	return usageSince(used, c.origin.used), errors.Join(err, out.Close())
}

// endInterrupted returns the last event of an interrupted run, whose service will resume from its last snapshot. Calls
// after that snapshot are not paid, because their caller sends them again.
func (c *chain) endInterrupted(res sandbox.Result, why error) (wire.LeaseEvent, error) {
	err := c.finish()
	isAsleep := errors.Is(why, lease.ErrAsleep)
	// The run counts as lost if it has unsaved calls, or is still under its first lease. A provider that could hand
	// back a first lease without penalty could keep a service from ever running.
	if err != nil || c.run.l.HasCallsAfter(c.origin.Calls) || !isAsleep && c.lease == c.run.l.Ref() {
		return wire.LeaseEvent{}, lease.Lost(why)
	}
	waited := c.origin.used
	waited.Wall, waited.Idle = res.Usage.Wall, res.Usage.Idle
	r := c.savedReceipt(waited, c.run.ex.env.Now())
	receipt, err := record.Sign(c.run.ex.env.Key, r)
	if err != nil {
		return wire.LeaseEvent{}, fmt.Errorf("receipt: %w", err)
	}
	return wire.LeaseEvent{Receipt: &receipt, Text: why.Error()}, nil
}
