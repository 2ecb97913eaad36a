package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/wire"
)

// holders are the tenants for whom the device works at no price, as the log has them.
type holders struct {
	bookings  []wire.Booked // that have not ended
	read      bool          // since the start
	tendered  record.Millis // until then more may come
	booker    record.NodeID // who has the device now
	ownerKey  record.NodeID // that was last found to be the owner's
	ownerSeen record.Millis
}

const (
	tenderLife = 60_000 // ms in which terms can be booked
	ownerLife  = 10_000 // ms until the log is asked again who the owner is
)

var errReserved = errors.New("a reservation begins or ends")

func (h *holders) at(now record.Millis) *wire.Booked {
	for i, b := range h.bookings {
		if b.Value.Window.Has(now) {
			return &h.bookings[i]
		}
	}
	return nil
}

// windowsLocked are those that are for sale to everybody.
func (p *Provider) windowsLocked(now record.Millis) []record.Window {
	open := p.cfg.Policy.Open(now, now+ahead)
	for _, b := range p.owner.held.bookings {
		open = policy.Without(open, b.Value.Window)
	}
	return open
}

// nextClaimLocked is the policy's Next with reservations. When the device changes hands, the runs
// end that have no right to it.
func (p *Provider) nextClaimLocked(was policy.Claim, s policy.Sight) policy.Claim {
	var booker record.NodeID
	b := p.owner.held.at(s.At)
	if b != nil {
		booker = b.Value.Tenant
	}
	if last := p.owner.held.booker; booker != last {
		p.owner.held.booker, was = booker, policy.Claim{}
		clear(p.slots.reserved)
		for _, l := range p.leases.all {
			if b != nil && l.job.By() != booker || l.job.By() == last && l.signed.Value.Rate == 0 {
				l.cancel(errReserved)
			}
		}
		p.advertiseSoon()
	}
	if b != nil {
		return p.cfg.Policy.NextReserved(was, s)
	}
	return p.cfg.Policy.Next(was, s)
}

// claim is bid for a tenant who has reserved the node or owns it.
func (p *Provider) claim(ctx context.Context, c wire.Caller, q wire.Solicitation) (wire.BidReply, error) {
	if !p.leads(ctx, c.ID, q.Job) {
		return wire.BidReply{}, wire.Refuse(wire.Denied, "claim: the job's tenant chose another gateway")
	}
	p.mu.Lock()
	h := p.owner.held
	p.mu.Unlock()
	if h.booker == q.Job.By() {
		return p.signBids(c.ID, q, forBooker)
	}
	if h.ownerKey != q.Job.By() || p.now() > h.ownerSeen+ownerLife {
		if err := p.checkOwner(ctx, q.Job.By()); err != nil { // the gateway may be a moment ahead
			return wire.BidReply{}, wire.Refuse(wire.Unavailable, "claim: "+err.Error())
		}
	}
	return p.signBids(c.ID, q, forOwner)
}

func (p *Provider) keepers() *wire.Keepers {
	return wire.KeepersOf(p.cfg.Mesh, p.cfg.Open, p.cfg.Key.ID())
}

// checkOwner asks the keepers whether a key acts for the account that owns this node.
func (p *Provider) checkOwner(ctx context.Context, key record.NodeID) error {
	self, err := wire.Ask(ctx, p.keepers(), wire.Balance, wire.BalanceRequest{Of: p.cfg.Key.ID()})
	if err != nil {
		return err
	}
	for _, name := range []record.NodeID{self.Account, p.cfg.Key.ID()} { // it may have registered since
		for row, err := range wire.AskStream(ctx, p.keepers(), wire.Query, wire.QueryRequest{Node: name, Kind: record.TypeOwn, Reverse: true, Limit: 1}) {
			if err != nil {
				return err
			}
			e, err := row.Open(record.TypeOwn)
			if err != nil || e.Value.Own.Node == nil {
				return errors.Join(err, errNotOwner)
			}
			return p.checkAccount(ctx, key, e.Value.Own.Node.Value.Owner)
		}
	}
	return errNotOwner
}

var errNotOwner = errors.New("the tenant neither owns this node nor has it reserved now")

func (p *Provider) checkAccount(ctx context.Context, key, owner record.NodeID) error {
	of, errKey := wire.Ask(ctx, p.keepers(), wire.Balance, wire.BalanceRequest{Of: key})
	want, errOwner := wire.Ask(ctx, p.keepers(), wire.Balance, wire.BalanceRequest{Of: owner})
	if err := errors.Join(errKey, errOwner); err != nil || of.Account != want.Account {
		return errors.Join(err, errNotOwner)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.owner.held.ownerKey, p.owner.held.ownerSeen = key, p.now()
	return nil
}

// tender signs the terms of a reservation, or says why there are none.
func (p *Provider) tender(ctx context.Context, c wire.Caller, q wire.TenderRequest) (wire.Vacancy, error) {
	r, err := p.terms(q)
	if err != nil {
		return wire.Vacancy{Why: err.Error()}, nil
	}
	funds, err := wire.Ask(ctx, p.keepers(), wire.Balance, wire.BalanceRequest{Of: r.Node})
	if err != nil || max(funds.Earned, funds.Free) < r.Guarantee {
		return wire.Vacancy{Why: fmt.Sprintf("cannot put up its guarantee of %v cr", r.Guarantee)}, err
	}
	r.Gateway = c.ID
	signed, err := record.Sign(p.cfg.Key, r)
	return wire.Vacancy{Terms: &signed}, err
}

func (p *Provider) terms(q wire.TenderRequest) (record.Reservation, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.now()
	if q.Window.From < now-tenderLife || q.Window.Until > now+account.BookAhead || p.life == nil {
		return record.Reservation{}, errors.New("is booked from now to 30 days ahead")
	}
	r, err := p.cfg.Policy.Tender(q.Tenant, q.Window)
	switch {
	case err != nil:
		return r, err
	case slices.ContainsFunc(p.owner.held.bookings, func(b wire.Booked) bool { return b.Value.Window.Overlaps(q.Window) }):
		return r, errors.New("is reserved then")
	case p.owner.command != policy.Sell || !p.vacantLocked() && p.cfg.Policy.OpenAt(now) && q.Window.From < now+3_600_000:
		return r, errors.New("is with its owner")
	}
	for _, l := range p.leases.all {
		if !l.ended() && l.job.By() != q.Tenant && min(now+record.Millis(l.job.Value.Limits.Wall), l.signed.Value.Bid.Value.Window.Until) > q.Window.From {
			return r, errors.New("may still run another tenant's task then")
		}
	}
	r.Node, r.Device, r.Expires = p.cfg.Key.ID(), p.device, now+tenderLife
	p.owner.held.tendered = r.Expires + tenderLife
	return r, nil
}

// vacantLocked leaves a quarter of the memory to a desktop.
func (p *Provider) vacantLocked() bool {
	return p.owner.claim.State == policy.Free && p.owner.seen.Held <= p.device.VRAM/4
}

// attend answers without an error while the node keeps a reservation.
func (p *Provider) attend(ctx context.Context, _ wire.Caller, q wire.AttendRequest) (wire.Ack, error) {
	p.mu.Lock()
	known := slices.ContainsFunc(p.owner.held.bookings, func(b wire.Booked) bool { return b.Ref() == q.Reservation })
	begun := p.life != nil
	p.mu.Unlock()
	if !begun || !known && p.readBookings(ctx) != nil {
		return wire.Ack{}, wire.Refuse(wire.Unavailable, "attend: the node does not know its reservations yet")
	}
	p.look()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.owner.held.at(p.now()) != nil && !p.vacantLocked() {
		return wire.Ack{}, wire.Refuse(wire.Unavailable, "attend: "+cmp.Or(p.owner.claim.Why, "other programs hold the device's memory"))
	}
	return wire.Ack{}, nil
}

// followBookings reads the log while reservations may have been made or cancelled.
func (p *Provider) followBookings(ctx context.Context) {
	p.mu.Lock()
	h := p.owner.held
	due := len(h.bookings) > 0 || p.now() < h.tendered || !h.read && p.cfg.Policy.Reservations.Price > 0
	p.mu.Unlock()
	if !due {
		return
	}
	if err := p.readBookings(ctx); err != nil {
		p.cfg.Log.Debug("read reservations", "err", err)
	}
}

func (p *Provider) readBookings(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, advertWait)
	defer cancel()
	list, err := wire.Bookings(ctx, p.keepers(), wire.QueryRequest{Node: p.cfg.Key.ID(), Since: p.now() - account.BookAhead})
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(b wire.Booked) bool { return b.End != nil || b.By() != p.cfg.Key.ID() })
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(list) != len(p.owner.held.bookings) {
		p.cfg.Log.Info("reservations", "open", len(list))
		p.advertiseSoon()
	}
	p.owner.held.bookings, p.owner.held.read = list, true
	return nil
}
