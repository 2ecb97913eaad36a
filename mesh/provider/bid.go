package provider

import (
	"cmp"
	"context"
	"errors"

	"idlemesh/ledger/record"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/wire"
)

// slots count what adverts, bids and runs have of the device.
type slots struct {
	reserved      map[record.Ref]slotReservation // by bid
	bidding       uint32                         // of bids that are being signed
	running       uint32
	vram          uint64 // bytes that leases have, and bids that are being signed
	advert, nonce uint64 // the numbers of the last advert and bid
	saidFull      bool   // the last advert did
}

// A slotReservation keeps a slot for a bid until it expires.
type slotReservation struct {
	job     record.Signed[record.Job]
	gateway record.NodeID // that asked, and supervises the job
	expires record.Millis
	vram    uint64 // bytes of the device's that it promises
}

// bid answers a solicitation with binding offers for two seconds, each of one slot.
func (p *Provider) bid(ctx context.Context, c wire.Caller, q wire.Solicitation) (wire.BidReply, error) {
	now := p.now()
	if !p.leads(ctx, c.ID, q.Job) {
		return wire.BidReply{}, wire.Refuse(wire.Denied, "bid: the job's tenant chose another gateway")
	}
	p.mu.Lock()
	sells := p.cfg.Policy
	p.mu.Unlock()
	if err := sells.Admit(q.Job.By(), q.Job.Value, now); err != nil {
		return wire.BidReply{}, wire.Refuse(wire.Denied, err.Error())
	}
	return p.signBids(c.ID, q, forSale)
}

// A use is on what ground a tenant gets the device.
type use uint8

const (
	forSale   use = iota
	forOwner      // at no price
	forBooker     // likewise, within its reservation
)

func (p *Provider) signBids(gateway record.NodeID, q wire.Solicitation, u use) (wire.BidReply, error) {
	bids, each, err := p.reserve(p.now(), q, u)
	if err != nil {
		return wire.BidReply{}, err
	}
	var rep wire.BidReply
	for _, b := range bids {
		s, e := record.Sign(p.cfg.Key, b)
		p.mu.Lock()
		p.slots.bidding--
		p.slots.vram -= each
		if e == nil {
			p.slots.reserved[s.Ref()] = slotReservation{job: q.Job, gateway: gateway, expires: b.Expires, vram: each}
			rep.Bids = append(rep.Bids, s)
		}
		p.mu.Unlock()
		err = errors.Join(err, e)
	}
	return rep, err
}

// reserve returns the bids that free slots and memory allow, and the bytes of the device's
// memory that each promises.
func (p *Provider) reserve(now record.Millis, q wire.Solicitation, u use) ([]record.Bid, uint64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	window, ask, open := p.termsLocked(now, u)
	if p.life == nil || !open {
		return nil, 0, wire.Refuse(wire.Unavailable, "bid: not for sale now: "+cmp.Or(p.owner.claim.Why, "outside its owner's windows"))
	}
	if p.bench.cancel != nil {
		return nil, 0, wire.Refuse(wire.Unavailable, "bid: the device is being measured")
	}
	used := p.slots.running + p.reservedLocked(now) + p.slots.bidding
	free := min(p.cfg.Policy.Slots-min(p.cfg.Policy.Slots, used), max(q.N, 1))
	if free == 0 {
		return nil, 0, wire.Refuse(wire.Unavailable, "bid: every slot is in use")
	}
	room := p.roomLocked(q.Job.Value)
	if u == forBooker && used == 0 {
		room = max(room, 1) // else a tenant could make the node miss its start
	}
	if free = min(free, room); free == 0 {
		return nil, 0, wire.Refuse(wire.Unavailable, "bid: the device's memory is in use")
	}
	each := p.fraction(q.Job.Value)
	p.slots.bidding += free
	p.slots.vram += each * uint64(free)
	bids := make([]record.Bid, free)
	for i := range bids {
		p.slots.nonce++
		bids[i] = record.Bid{Job: q.Job.Ref(), Device: p.device, Ask: ask, Window: window,
			Expires: now + bidLife, HandBack: cmp.Or(p.cfg.Policy.HandBack, policy.HandBack), Nonce: uint64(now)<<20 | p.slots.nonce&(1<<20-1)}
	}
	return bids, each, nil
}

func (p *Provider) termsLocked(now record.Millis, u use) (_ record.Window, ask record.Amount, open bool) {
	if b := p.owner.held.at(now); b != nil && u == forBooker {
		return b.Value.Window, 0, p.owner.claim.State == policy.Free
	}
	if u == forBooker || !p.openLocked(now) {
		return record.Window{}, 0, false
	}
	if u == forSale {
		ask = p.askLocked(now)
	}
	return p.windowsLocked(now)[0], ask, true
}

// reservedLocked counts the reservations that stand, and drops the others.
func (p *Provider) reservedLocked(now record.Millis) uint32 {
	for ref, h := range p.slots.reserved {
		if h.expires < now {
			delete(p.slots.reserved, ref)
		}
	}
	return uint32(len(p.slots.reserved))
}
