package provider

import (
	"cmp"
	"context"
	"errors"

	"idlemesh/ledger/record"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/wire"
)

// The slots type tracks how much of the device is committed to bids and running leases.
type slots struct {
	reserved       map[record.Ref]slotReservation // keyed by bid hash
	bidding        uint32                         // slots held by bids that are being signed
	running        uint32
	vram           uint64        // bytes of device memory held by leases and by bids that are being signed
	advert, nonce  uint64        // sequence numbers of the last advert and the last bid
	advertInterval record.Millis // time between the last renewal of the adverts and the next
	advertisedFull bool          // the last advert or a refused bid reported no free slots
}

// A slotReservation keeps a slot for a bid until the bid expires.
type slotReservation struct {
	job     record.Signed[record.Job]
	gateway record.NodeID // gateway that solicited the bid and supervises the job
	expires record.Millis
	vram    uint64 // bytes of device memory that the bid promises
}

// The bid method answers a gateway's request for bids with one bid per free slot. Each bid is binding for two
// seconds.
func (p *Provider) bid(ctx context.Context, c wire.Caller, q wire.Solicitation) (wire.BidReply, error) {
	return p.bidFor(ctx, c.ID, q, bidTTL)
}

// bidFor answers a gateway with bids that are binding for the given time.
func (p *Provider) bidFor(
	ctx context.Context, gateway record.NodeID, q wire.Solicitation, ttl record.Millis,
) (wire.BidReply, error) {
	now := p.now()
	if !p.mayHire(ctx, gateway, q.Job) {
		return wire.BidReply{}, wire.Refuse(wire.Denied, "bid: the job's tenant chose another gateway")
	}
	p.mu.Lock()
	current := p.cfg.Policy
	p.mu.Unlock()
	if err := current.Admit(q.Job.By(), q.Job.Value, now); err != nil {
		return wire.BidReply{}, wire.Refuse(wire.Denied, err.Error())
	}
	return p.signBids(gateway, q, forSale, ttl)
}

// An accessKind says whether a tenant uses the device as a paying customer, as its owner or under a reservation.
type accessKind uint8

const (
	forSale   accessKind = iota
	forOwner             // The tenant owns the node and uses it free of charge.
	forBooker            // The tenant has an active reservation and pays nothing extra.
)

func (p *Provider) signBids(
	gateway record.NodeID, q wire.Solicitation, u accessKind, ttl record.Millis,
) (wire.BidReply, error) {
	p.markUsed(gateway)
	bids, each, err := p.reserve(p.now(), q, u)
	if err != nil {
		return wire.BidReply{}, err
	}
	var rep wire.BidReply
	for _, b := range bids {
		b.Expires = p.now() + ttl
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

// The reserve method sets aside free slots and device memory in response to a bid request. It returns the unsigned
// bids and the device memory per bid, in bytes.
func (p *Provider) reserve(now record.Millis, q wire.Solicitation, u accessKind) ([]record.Bid, uint64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	window, ask, open := p.termsLocked(now, u)
	if p.runCtx == nil || !open {
		return nil, 0, wire.Refuse(wire.Unavailable,
			"bid: not for sale now: "+cmp.Or(p.owner.device.Why, "outside its owner's windows"))
	}
	if p.bench.cancel != nil {
		return nil, 0, wire.Refuse(wire.Unavailable, "bid: the device is being benchmarked")
	}
	used := p.slots.running + p.reservedLocked(now) + p.slots.bidding
	free := min(p.cfg.Policy.Slots-min(p.cfg.Policy.Slots, used), max(q.N, 1))
	if free == 0 {
		p.slots.advertisedFull = true // The gateway waits for the next advert before it asks again.
		return nil, 0, wire.Refuse(wire.Unavailable, "bid: every slot is in use")
	}
	capacity := p.vramCapacityLocked(q.Job.Value)
	if u == forBooker && used == 0 {
		// During a reservation, always bid for at least one task, even if the device's memory appears to be in use.
		// Otherwise a tenant could fill the memory and then claim compensation because its next task did not start on
		// time.
		capacity = max(capacity, 1)
	}
	if free = min(free, capacity); free == 0 {
		return nil, 0, wire.Refuse(wire.Unavailable, "bid: the device's memory is in use")
	}
	each := p.vramShare(q.Job.Value)
	p.slots.bidding += free
	p.slots.vram += each * uint64(free)
	bids := make([]record.Bid, free)
	for i := range bids {
		p.slots.nonce++
		bids[i] = record.Bid{Job: q.Job.Ref(), Device: p.device, Ask: ask, Window: window,
			HandBack: cmp.Or(p.cfg.Policy.HandBack, policy.HandBack),
			Nonce:    uint64(now)<<20 | p.slots.nonce&(1<<20-1)}
	}
	return bids, each, nil
}

func (p *Provider) termsLocked(now record.Millis, u accessKind) (_ record.Window, ask record.Amount, open bool) {
	if b := p.owner.held.at(now); b != nil && u == forBooker {
		return b.Value.Window, 0, p.owner.device.State == policy.Free
	}
	if u == forBooker || !p.openLocked(now) {
		return record.Window{}, 0, false
	}
	if u == forSale {
		ask = p.askLocked(now)
	}
	return p.windowsLocked(now)[0], ask, true
}

// reservedLocked drops expired slot reservations and returns how many remain.
func (p *Provider) reservedLocked(now record.Millis) uint32 {
	for ref, h := range p.slots.reserved {
		if h.expires < now {
			delete(p.slots.reserved, ref)
		}
	}
	return uint32(len(p.slots.reserved))
}
