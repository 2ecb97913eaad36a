package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// The holders type caches the reservations under which tenants may use the device free of charge. The data comes from
// the ledger.
type holders struct {
	bookings []wire.Booked // open reservations
	loaded   bool          // bookings have been loaded at least once
	tendered record.Millis // expiry time of the last reservation offer
	booker   record.NodeID // tenant whose reservation is active now
}

// tenderTTL is how long offered reservation terms stay valid, in ms.
const tenderTTL = 60_000

func (h *holders) at(now record.Millis) *wire.Booked {
	for i, b := range h.bookings {
		if b.Value.Window.Has(now) {
			return &h.bookings[i]
		}
	}
	return nil
}

// bookable returns the device that a reservation books. The ledger allows one reservation of a node at a time.
func (ds deviceList) bookable() *device { return ds[0] }

// bookingLocked returns the device's active reservation, or nil.
func (p *Provider) bookingLocked(d *device, now record.Millis) *wire.Booked {
	if d != p.devices.bookable() {
		return nil
	}
	return p.owner.held.at(now)
}

// windowsLocked returns the upcoming time windows that are for sale on the open market, excluding reservations.
func (p *Provider) windowsLocked(d *device, now record.Millis) []record.Window {
	if len(p.devices) > 1 && !d.opened() { // No job should wait for a device that may never work.
		return nil
	}
	schedule := d.policy
	if d.state.State == policy.Draining && d.running > 0 { // Gateways time their notice to a task by its window's end.
		schedule = schedule.ForRunningTasks()
	}
	open := schedule.Open(now, now+advertHorizon)
	if len(open) == 0 { // A job that can wait for days must learn of a device that sells only at weekends.
		open = schedule.Open(now, now+week)
		open = open[:min(len(open), 1)]
	}
	for _, b := range p.owner.held.bookings {
		if d == p.devices.bookable() {
			open = policy.Without(open, b.Value.Window)
		}
	}
	return open
}

// nextStateLocked computes the device's next state from the policy and the reservations. When a reservation starts or
// ends, it cancels the tasks of tenants that may no longer use the device.
func (p *Provider) nextStateLocked(d *device, was policy.DeviceState, s policy.SensorReading) policy.DeviceState {
	if d != p.devices.bookable() {
		return d.policy.Next(was, s)
	}
	var booker record.NodeID
	b := p.owner.held.at(s.At)
	if b != nil {
		booker = b.Value.Tenant
	}
	if last := p.owner.held.booker; booker != last {
		p.owner.held.booker, was = booker, policy.DeviceState{}
		p.updatePriorityLocked()
		p.dropBidsLocked(d)
		for _, l := range p.leases.List() {
			if l.Devices.Has(d.index) &&
				(b != nil && l.Job.By() != booker || l.Job.By() == last && l.Signed.Value.Rate == 0) {
				l.Cancel(lease.ErrReserved)
			}
		}
		p.advertiser.Soon()
	}
	if b != nil {
		return d.policy.NextReserved(was, s)
	}
	return d.policy.Next(was, s)
}

// The claim method handles a bid request for a tenant that owns or has reserved the node. It works like the bid
// method, but bids a price of zero.
func (p *Provider) claim(ctx context.Context, c wire.Caller, q wire.Solicitation) (wire.BidReply, error) {
	if !p.env.Ledger.MayHire(ctx, c.ID, q.Job) {
		return wire.BidReply{}, wire.Refuse(wire.Denied, "claim: the job's tenant chose another gateway")
	}
	p.mu.Lock()
	booker := p.owner.held.booker
	p.mu.Unlock()
	if booker == q.Job.By() {
		return p.signBids(c.ID, q, forBooker, bidTTL)
	}
	// A failed ownership check is reported as Unavailable (retryable), because the gateway's view of the ledger may be
	// slightly newer than this node's.
	if err := p.ownership.Verify(ctx, q.Job.By()); err != nil {
		return wire.BidReply{}, wire.Refuse(wire.Unavailable, "claim: "+err.Error())
	}
	return p.signBids(c.ID, q, forOwner, bidTTL)
}

// tender returns signed terms for a reservation, or the reason why the node offers none.
func (p *Provider) tender(ctx context.Context, c wire.Caller, q wire.TenderRequest) (wire.Vacancy, error) {
	p.resolveTenant(ctx, q.Tenant)
	r, err := p.terms(q)
	if err != nil {
		return wire.Vacancy{Why: err.Error()}, nil
	}
	funds, err := wire.Ask(ctx, p.env.Keepers, wire.Balance, wire.BalanceRequest{Of: r.Node})
	if err != nil || max(funds.Earned, funds.Free) < r.Guarantee {
		return wire.Vacancy{Why: fmt.Sprintf("cannot fund its guarantee of %v cr", r.Guarantee)}, err
	}
	r.Gateway = c.ID
	signed, err := record.Sign(p.cfg.Key, r)
	return wire.Vacancy{Terms: &signed}, err
}

func (p *Provider) terms(q wire.TenderRequest) (record.Reservation, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, d := p.now(), p.devices.bookable()
	if q.Window.From < now-tenderTTL || q.Window.Until > now+account.BookAhead || p.runCtx == nil {
		return record.Reservation{}, errors.New("can only be booked from now to 30 days ahead")
	}
	r, err := d.policy.Tender(p.aliases.ListedAs(d.policy.Tenants, q.Tenant), q.Window)
	r.Tenant = q.Tenant
	switch {
	case err != nil:
		return r, err
	case slices.ContainsFunc(p.owner.held.bookings, func(b wire.Booked) bool {
		return b.Value.Window.Overlaps(q.Window)
	}):
		return r, errors.New("is already reserved at that time")
	case p.owner.command != policy.Sell || !p.vacantLocked() && d.policy.OpenAt(now) &&
		q.Window.From < now+3_600_000:
		return r, errors.New("is in use by its owner")
	}
	for _, l := range p.leases.Running() {
		if l.Devices.Has(d.index) && l.Job.By() != q.Tenant &&
			min(now+record.Millis(l.Job.Value.Limits.Wall), l.Signed.Value.Bid.Value.Window.Until) > q.Window.From {
			return r, errors.New("may still be running another tenant's task at that time")
		}
	}
	r.Node, r.Device, r.Expires = p.cfg.Key.ID(), d.info, now+tenderTTL
	p.owner.held.tendered = r.Expires + tenderTTL
	return r, nil
}

// vacantLocked reports whether the bookable device is free. Other programs, such as a desktop, may use up to a
// quarter of the memory of a free device.
func (p *Provider) vacantLocked() bool {
	d := p.devices.bookable()
	return d.state.State == policy.Free && d.reading.Held <= d.info.VRAM/4
}

// attend handles the gateway's availability probe. It succeeds as long as the node is honouring its reservation.
func (p *Provider) attend(ctx context.Context, _ wire.Caller, q wire.AttendRequest) (wire.Ack, error) {
	p.mu.Lock()
	known := slices.ContainsFunc(p.owner.held.bookings, func(b wire.Booked) bool { return b.Ref() == q.Reservation })
	begun := p.runCtx != nil
	p.mu.Unlock()
	if !begun || !known && p.readBookings(ctx) != nil {
		return wire.Ack{}, wire.Refuse(wire.Unavailable, "attend: the node has not loaded its reservations yet")
	}
	p.reconcile()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.owner.held.at(p.now()) != nil && !p.vacantLocked() {
		return wire.Ack{}, wire.Refuse(wire.Unavailable,
			"attend: "+cmp.Or(p.devices.bookable().state.Why, "other programs hold the device's memory"))
	}
	return wire.Ack{}, nil
}

// refreshBookings reloads the reservations from the ledger. It skips the query if they cannot have changed.
func (p *Provider) refreshBookings(ctx context.Context) {
	p.mu.Lock()
	h := p.owner.held
	due := len(h.bookings) > 0 || p.now() < h.tendered || !h.loaded && p.devices.bookable().policy.Reservations.Price > 0
	p.mu.Unlock()
	if !due {
		return
	}
	if err := p.readBookings(ctx); err != nil {
		p.cfg.Log.Debug("read reservations", "err", err)
	}
}

func (p *Provider) readBookings(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, env.GatewayTimeout)
	defer cancel()
	list, err := wire.Bookings(ctx, p.env.Keepers, wire.QueryRequest{
		Node: p.cfg.Key.ID(), Since: p.now() - account.BookAhead,
	})
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(b wire.Booked) bool { return b.End != nil || b.By() != p.cfg.Key.ID() })
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(list) != len(p.owner.held.bookings) {
		p.cfg.Log.Info("reservations", "open", len(list))
		p.advertiser.Soon()
	}
	p.owner.held.bookings, p.owner.held.loaded = list, true
	return nil
}
