package provider

import (
	"context"
	"errors"
	"fmt"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/journal"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/internal/messages"
	"idlemesh/mesh/provider/internal/telemetry"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// A leaseSlot is what a running lease holds.
type leaseSlot struct {
	allotment
	starvedBefore time.Duration // the total of the provider's starvation when the lease began
}

// A runFunc runs a lease, and returns the final event, which carries the receipt.
type runFunc = func(context.Context, *lease.Lease) (wire.LeaseEvent, error)

// The start method handles the Start RPC. It runs a new lease, or attaches to a lease that is running or has ended.
// It streams progress events and then the receipt. The run continues if the caller disconnects.
func (p *Provider) start(
	ctx context.Context, c wire.Caller, q wire.StartRequest, send func(wire.LeaseEvent) error,
) error {
	l, err := p.findOrBegin(c, q)
	if err != nil {
		return err
	}
	err = l.Listen(ctx, q.Lease.Ref(), send)
	if err != nil && !l.Ended() {
		p.advertiser.Soon()
	}
	return err
}

// findOrBegin returns the existing run for the requested lease. If there is none, it validates the lease, which
// is untrusted input, and starts a run.
func (p *Provider) findOrBegin(c wire.Caller, q wire.StartRequest) (*lease.Lease, error) {
	ref, v := q.Lease.Ref(), q.Lease.Value
	p.mu.Lock()
	defer p.mu.Unlock()
	if l := p.leases.Find(ref); l != nil {
		return l, l.Attach(c.ID, q.Epoch)
	}
	if n, known := p.leases.FindRecovered(ref); known {
		return p.resumeLocked(c, q, n)
	}
	if v.Renews != (record.Ref{}) {
		return p.renewLocked(c, q)
	}
	bid := v.Bid.Ref()
	h := p.slots.reserved[bid]
	if err := p.validateLocked(q.Lease, h); err != nil {
		return nil, err
	}
	delete(p.slots.reserved, bid)
	execute := func(ctx context.Context, l *lease.Lease) (wire.LeaseEvent, error) {
		return p.executor.Execute(ctx, l, q)
	}
	return p.beginLocked(q.Lease, h.job, lease.NewSupervisor(c.ID, q.Epoch), h.allotment, execute), nil
}

// renewLocked moves a durable service's run to its next lease.
func (p *Provider) renewLocked(c wire.Caller, q wire.StartRequest) (*lease.Lease, error) {
	l := p.leases.Find(q.Lease.Value.Renews)
	if l == nil {
		return nil, wire.Refuse(wire.NotFound, "start: the run was lost when the node restarted")
	}
	if err := l.Attach(c.ID, q.Epoch); err != nil {
		return nil, err
	}
	return l, l.Renew(q.Lease)
}

// beginLocked registers a lease and its allotment. It then runs the callback in a new goroutine.
func (p *Provider) beginLocked(
	signed record.Signed[record.Lease], job record.Signed[record.Job], gateway lease.Supervisor, a allotment,
	do runFunc,
) *lease.Lease {
	ctx, cancel := context.WithCancelCause(p.runCtx)
	terms := lease.Terms{
		Signed: signed, Job: job, Began: p.now(), Devices: a.devices, VRAM: a.vram, InputBytes: a.inputBytes, Rules: a.rules,
	}
	if job.Value.IsDurable() {
		terms.Messages = messages.New(p.cfg.Blobs)
	}
	l := lease.New(terms, p.cfg.Key, gateway, cancel)
	slot := &leaseSlot{a, p.starvation.Total}
	p.leases.Add(l)
	p.slots.running++
	p.slots.leased[l] = slot
	p.slots.active[&slot.allotment] = true
	for _, d := range p.devices.in(a.devices) {
		d.running++
	}
	life := p.runCtx
	p.runs.Go(func() {
		hasReceipt := p.runLease(ctx, l, do)
		cancel(nil)
		if hasReceipt {
			p.collector.AwaitSettlement(life, l)
		}
	})
	return l
}

// validateLocked returns an error if lease l must not run. It compares the lease with h, the slot that this provider
// set aside when it bid for the job.
func (p *Provider) validateLocked(l record.Signed[record.Lease], h slotReservation) error {
	v := l.Value
	switch {
	case v.Bid.By() != p.cfg.Key.ID():
		return wire.Refuse(wire.Denied, "start: the bid belongs to another node")
	case h.expires < p.now(): // h.expires is zero if no slot was set aside for the bid
		return wire.Refuse(wire.NotFound, "start: the bid has expired")
	case v.Job != h.job.Ref() || v.Bid.Value.Job != v.Job || v.Shard >= h.job.Value.Shards:
		return wire.Refuse(wire.Invalid, "start: the lease is for another job")
	case l.By() != h.job.By() && l.By() != h.gateway:
		return wire.Refuse(wire.Denied, "start: the lease is signed by neither the tenant nor the tenant's gateway")
	case v.Rate < v.Bid.Value.Device.Rate(v.Bid.Value.Ask):
		return wire.Refuse(wire.Invalid, "start: the lease's rate is below the price that the node bid")
	case v.Reserve == 0 && !p.cfg.Mesh.Params.Team:
		return wire.Refuse(wire.Invalid, "start: the lease has no funds reserved")
	case p.runCtx == nil || p.runCtx.Err() != nil || p.closed:
		return lease.Lost(lease.ErrShuttingDown)
	}
	return p.checkUsableLocked(h.devices)
}

// checkUsableLocked returns an error if a run must not start on the given devices.
func (p *Provider) checkUsableLocked(set record.DeviceSet) error {
	devices := p.devices.in(set)
	if devices == nil {
		return lease.Lost(errors.New("the node no longer offers the device"))
	}
	for _, d := range devices {
		if d.state.State == policy.Reclaimed {
			return lease.Lost(fmt.Errorf("%w: %s", lease.ErrReclaimed, d.state.Why))
		}
		if d.health.failure != "" {
			return lease.Lost(fmt.Errorf("%s: %s", wire.LostToFault, d.health.failure))
		}
	}
	return nil
}

// runLease runs the lease's task and frees its slot.
func (p *Provider) runLease(ctx context.Context, l *lease.Lease, do runFunc) (hasReceipt bool) {
	log := p.cfg.Log.With("job", l.Signed.Value.Job.JobID(), "shard", l.Signed.Value.Shard)
	if len(p.devices) > 1 {
		log = log.With("gpu", p.devices.names(l.Devices))
	}
	log.Debug("lease begun", l.AmountAttr("rate", l.Signed.Value.Rate))
	end, err := p.collector.RunChecked(ctx, l, do)
	l.LogEnd(log, end, err)
	if err != nil {
		p.executor.JournalShutdown(ctx, l)
	} else if end.Receipt != nil && end.Receipt.Value.End <= record.OverLimit { // The task has ended by itself.
		l.AwaitLastReply(ctx)
	}
	l.End(ctx, p.now(), end, err)
	p.mu.Lock()
	p.slots.done++
	p.slots.running--
	if p.slots.advertisedFull { // A gateway believes that this node is full, so advertise the freed slot immediately
		p.advertiser.Soon()
	}
	delete(p.slots.active, &p.slots.leased[l].allotment)
	delete(p.slots.leased, l)
	for _, d := range p.devices.in(l.Devices) {
		d.running--
		if err == nil && !d.health.suspect && d.health.checked > 0 { // The task was as good as a check.
			d.health.due = p.now() + checkEvery
		}
	}
	p.mu.Unlock()
	p.leases.Retire(l)
	return err == nil
}

// MayRead reports whether a peer may download a blob. Tenants and gateways may download the outputs of their own
// leases, and keepers may download dispute evidence.
func (p *Provider) MayRead(peer record.NodeID, ref record.Ref) bool {
	return p.disputes.MayRead(peer, ref) || p.leases.IsOutputFor(peer, ref) || p.env.Owed.MayRead(peer, ref)
}

// resumeLocked continues a lease recovered from the journal. It resends the receipt, or restarts an interrupted run.
func (p *Provider) resumeLocked(c wire.Caller, q wire.StartRequest, n journal.Entry) (*lease.Lease, error) {
	switch {
	case !lease.IsParty(c.ID, n.Job, n.Lease):
		return nil, wire.Refuse(wire.Denied, "start: the lease belongs to another gateway")
	case p.runCtx == nil:
		return nil, wire.Refuse(wire.Unavailable,
			"the node is still starting up and cannot resume the run yet; try again")
	case p.runCtx.Err() != nil || p.closed:
		return nil, lease.Lost(lease.ErrShuttingDown)
	case n.Receipt == nil && !n.Left:
		return nil, wire.Refuse(wire.NotFound, "start: the run was lost when the node restarted")
	}
	on := n.Lease.Value.Bid.Value.Devices()
	if err := p.checkUsableLocked(on); err != nil && n.Receipt == nil {
		return nil, err
	}
	gateway := lease.NewSupervisor(c.ID, q.Epoch)
	if n.Receipt == nil {
		restart := func(ctx context.Context, l *lease.Lease) (wire.LeaseEvent, error) {
			return p.executor.Restart(ctx, l, q)
		}
		return p.beginLocked(n.Lease, n.Job, gateway, p.allotLocked(n.Job, on), restart), nil
	}
	resend := func(ctx context.Context, l *lease.Lease) (wire.LeaseEvent, error) {
		return p.executor.Resend(ctx, l, n)
	}
	var none allotment // Resending a receipt needs no device.
	return p.beginLocked(n.Lease, n.Job, gateway, none, resend), nil
}

// versions returns the versions of the software that ran a lease.
func (p *Provider) versions(l *lease.Lease) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.devices[l.Signed.Value.Bid.Value.DeviceIndex()].bench.versions
}

// sensorsOf returns the current totals of the device that a lease's bid describes.
func (p *Provider) sensorsOf(l *lease.Lease) telemetry.Totals {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.devices[l.Signed.Value.Bid.Value.DeviceIndex()].sensors
}
