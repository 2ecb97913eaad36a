package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// The slots type tracks how much of the devices is committed to bids and running leases.
type slots struct {
	reserved       map[record.Ref]slotReservation    // keyed by bid hash
	active         map[*allotment]bool               // of running leases, and of bids that are being signed
	leased         map[*lease.Lease]*leaseSlot       // the active allotments of leases
	recomputing    map[*allotment]context.CancelFunc // the active allotments of recomputations
	running        uint32                            // number of leases
	done           uint64                            // number of leases ended since the provider started
	advert, nonce  uint64                            // sequence numbers of the last advert and the last bid
	advertInterval record.Millis                     // time between the last renewal of the adverts and the next
	advertisedFull bool                              // the last advert or a refused bid reported no room
	evidenceUntil  record.Millis                     // see evidencePriority
}

// occupiedSlots returns the number of running leases and recomputations.
func (p *Provider) occupiedSlots() uint32 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.slots.running + uint32(len(p.slots.recomputing))
}

// A slotReservation keeps a slot for a bid until the bid expires.
type slotReservation struct {
	allotment
	job     record.Signed[record.Job]
	gateway record.NodeID // gateway that solicited the bid and supervises the job
	expires record.Millis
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
	if !p.env.Ledger.MayHire(ctx, gateway, q.Job) {
		return wire.BidReply{}, wire.Refuse(wire.Denied, "bid: the job's tenant chose another gateway")
	}
	p.resolveTenant(ctx, q.Job.By())
	if err := p.admit(q.Job, now); err != nil {
		return wire.BidReply{}, err
	}
	return p.signBids(gateway, q, forSale, ttl)
}

// admit returns an error if a worker could not grant a job's memory, or if the policies of too many devices reject the
// job. The gateway then stops asking the node.
func (p *Provider) admit(job record.Signed[record.Job], now record.Millis) (refusal error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if memory := job.Value.Limits.Memory; memory > p.taskMemoryLocked() {
		asked, granted := humanize.Sizes(memory, p.cfg.Pool.GuestMemory())
		return &wire.Error{Code: wire.Denied, Next: wire.HintTaskMemory, Text: fmt.Sprintf(
			"bid: the job may use %s of memory, and this node grants a task %s (--memory %s)",
			asked, granted, humanize.SizeFlag(p.cfg.Pool.GuestMemory()))}
	}
	accept := 0
	for _, d := range p.devices {
		tenant := p.aliases.ListedAs(d.policy.Tenants, job.By())
		if err := d.policy.Admit(tenant, job.Value, now); err != nil {
			denied := wire.Refuse(wire.Denied, err.Error())
			if len(d.policy.Tenants) > 0 && !slices.Contains(d.policy.Tenants, tenant) {
				denied.Next = wire.HintTenants
			}
			refusal = denied
		} else if accept++; accept == job.Value.Needs.DeviceCount() {
			return nil
		}
	}
	return refusal
}

// taskMemoryLocked returns the largest memory limit of a job that the node bids for. A module cannot use more than 4
// GiB, whatever its limit.
func (p *Provider) taskMemoryLocked() uint64 {
	if p.cfg.Pool.GuestMemory() >= 4<<30 {
		return math.MaxUint64
	}
	return p.cfg.Pool.GuestMemory()
}

func (p *Provider) taskMemory(context.Context, wire.Caller, wire.Ack) (wire.TaskMemoryReply, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return wire.TaskMemoryReply{Bytes: p.taskMemoryLocked()}, nil
}

// An accessKind says whether a tenant uses the device as a paying customer, as its owner or under a reservation.
type accessKind uint8

const (
	forSale   accessKind = iota
	forOwner             // The tenant owns the node and uses it free of charge.
	forBooker            // The tenant has an active reservation and pays nothing extra.
	// forDelivery is the access with which the node reproduces a state for a check of its own task. The policy and the
	// limits are not applied again, because they have already admitted that task.
	forDelivery
)

func (p *Provider) signBids(
	gateway record.NodeID, q wire.Solicitation, u accessKind, ttl record.Millis,
) (wire.BidReply, error) {
	var rep wire.BidReply
	if q.Job.Value.IsExact() && p.hasInexactGPU(q) { // The gateway's advert may be from before a device failed.
		return wire.BidReply{}, wire.Refuse(wire.Unavailable, "bid: a device has yet to pass its self-test")
	}
	if u == forSale {
		if p.awaitsEvidenceSlot() {
			return wire.BidReply{}, errEvidenceFirst()
		}
		if rep.Rules = p.workloadRules(); rep.Rules != nil && !q.Screens {
			return wire.BidReply{}, refuseUnscreened()
		}
	}
	p.uplinks.MarkUsed(gateway)
	drafts, err := p.reserve(p.now(), q, u, false)
	if err != nil {
		return wire.BidReply{}, err
	}
	for _, b := range drafts {
		b.Expires = p.now() + ttl
		s, e := record.Sign(p.cfg.Key, b.Bid)
		p.mu.Lock()
		delete(p.slots.active, b.allotment)
		if e == nil {
			b.rules = rep.Rules
			p.slots.reserved[s.Ref()] = slotReservation{*b.allotment, q.Job, gateway, b.Expires}
			rep.Bids = append(rep.Bids, s)
		}
		p.mu.Unlock()
		err = errors.Join(err, e)
	}
	return rep, err
}

// A draft is an unsigned bid, with what it sets aside.
type draft struct {
	record.Bid
	*allotment
}

// The reserve method sets aside slots and device memory in response to a bid request. Each bid goes to the least busy
// of the requested sets of devices, because tasks that share a GPU also share its time.
func (p *Provider) reserve(
	now record.Millis, q wire.Solicitation, u accessKind, isRecomputation bool,
) (drafts []draft, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	offers, refusal := p.offersLocked(now, q, u)
	for _, o := range offers {
		o.isRecomputation = isRecomputation
	}
	use := p.usageLocked(now)
	if err := p.checkLimitsLocked(q); err != nil && u != forDelivery {
		return nil, err
	}
	for len(drafts) < int(max(q.N, 1)) {
		offers = slices.DeleteFunc(offers, func(o draft) bool {
			err := p.checkRoomLocked(use, o.allotment, u)
			refusal = cmp.Or(err, refusal)
			return err != nil
		})
		if len(offers) == 0 {
			break
		}
		o := slices.MinFunc(offers, func(x, y draft) int {
			return cmp.Compare(use.tasks(x.devices), use.tasks(y.devices))
		})
		o.allotment = new(*o.allotment)
		if isRecomputation && u == forSale && use.tasks(o.devices) == 0 {
			o.vram = p.checkMemoryLocked(q.Job.Value, o.allotment)
		}
		o.inputsOf, o.inputBytes = q.Job.Ref(), q.Size.Inputs
		p.slots.nonce = max(p.slots.nonce+1, uint64(now))
		o.Nonce = record.BidNonce(o.DeviceIndex(), o.devices, p.slots.nonce)
		p.slots.active[o.allotment] = true
		use.add(o.allotment)
		drafts = append(drafts, o)
	}
	if len(drafts) == 0 {
		return nil, refusal
	}
	return drafts, nil
}

// offersLocked returns the terms of each requested set of devices that is for sale, and why another one is not.
func (p *Provider) offersLocked(now record.Millis, q wire.Solicitation, u accessKind) (offers []draft, refusal error) {
	sets := q.Devices[:min(len(q.Devices), record.MaxDevices)]
	if len(sets) == 0 {
		sets = []record.DeviceSet{record.FirstDevice}
	}
	for _, set := range sets {
		if o, err := p.draftLocked(now, q.Job, set, u); err != nil {
			refusal = wire.Refuse(wire.Unavailable, "bid: "+err.Error())
		} else {
			offers = append(offers, o)
		}
	}
	return offers, refusal
}

// draftLocked returns the terms for one task on a set of devices. The bid describes the device with the highest rate,
// so that the task's work pays at least the ask of each device.
func (p *Provider) draftLocked(
	now record.Millis, job record.Signed[record.Job], set record.DeviceSet, u accessKind,
) (draft, error) {
	devices := p.devices.in(set)
	if len(devices) != job.Value.Needs.DeviceCount() {
		return draft{}, fmt.Errorf("the job needs %d devices, and %q are not that many of this node's",
			job.Value.Needs.DeviceCount(), set)
	}
	if err := p.checkOwnKernelsLocked(job.Value, u); err != nil {
		return draft{}, err
	}
	b := record.Bid{Job: job.Ref(), Window: record.Window{Until: math.MaxInt64}, HandBack: math.MaxInt64}
	trusted := p.classes.Trusts(job.By())
	for i, d := range devices {
		window, ask, open := p.termsLocked(d, now, u)
		info := d.info
		if trusted {
			info.Speed = d.speedFor(job.Value.Needs.Class, p.cfg.Mesh.Params)
		}
		switch {
		case p.runCtx == nil || !open:
			return draft{}, errors.New("not on offer now: " + cmp.Or(d.state.Why, "outside its owner's windows"))
		case d.bench.running:
			return draft{}, errors.New("the device is being benchmarked")
		case u != forBooker && d.info.Backend != "cpu" && d.spare() < min(job.Value.Needs.VRAM, d.info.VRAM):
			return draft{}, memoryInUse(job.Value.Needs.VRAM, d.spare())
		case u == forSale && d.policy.Admit(p.aliases.ListedAs(d.policy.Tenants, job.By()), job.Value, now) != nil:
			return draft{}, errors.New("the device's policy rejects the job")
		case i == 0 || info.Rate(ask) > b.Device.Rate(b.Ask):
			b.Device, b.Ask, b.Nonce = info, ask, record.BidNonce(d.index, set, 0)
		}
		b.Window = record.Window{From: max(b.Window.From, window.From), Until: min(b.Window.Until, window.Until)}
		b.HandBack = min(b.HandBack, cmp.Or(d.policy.HandBack, policy.HandBack))
	}
	return draft{b, new(p.allotLocked(job, set))}, nil
}

// checkRoomLocked returns an error unless each of the allotment's devices has a slot and the memory for it.
func (p *Provider) checkRoomLocked(use usages, a *allotment, u accessKind) error {
	for _, d := range p.devices.in(a.devices) {
		switch used := use[d.index]; {
		case used.tasks >= d.policy.Slots:
			p.slots.advertisedFull = true // The gateway waits for the next advert before it asks again.
			return wire.Refuse(wire.Unavailable, "bid: every slot is in use")
		// During a reservation, always bid for one task, even if the device's memory appears to be in use. Otherwise
		// a tenant could fill the memory and then claim compensation because its next task did not start on time.
		case u == forBooker && used.tasks == 0:
		default:
			if err := d.checkMemory(used, a); err != nil {
				p.slots.advertisedFull = true // The gateway must hear at once when a task frees its memory.
				return wire.Refuse(wire.Unavailable, "bid: "+err.Error())
			}
		}
	}
	return nil
}

func (p *Provider) termsLocked(
	d *device, now record.Millis, u accessKind,
) (_ record.Window, ask record.Amount, open bool) {
	if b := p.bookingLocked(d, now); b != nil && u == forBooker {
		return b.Value.Window, 0, d.state.State == policy.Free
	}
	windows := p.windowsLocked(d, now)
	isOpen := p.openLocked(d, now) || u == forDelivery && p.isDrainingLocked(d, now)
	if u == forBooker || !isOpen || len(windows) == 0 {
		return record.Window{}, 0, false
	}
	if u == forSale {
		ask = p.askLocked(d, now)
	}
	return windows[0], ask, true
}

// isDrainingLocked reports whether the owner has asked the device to finish its work and stop. That work includes the
// deliveries that it still owes.
func (p *Provider) isDrainingLocked(d *device, now record.Millis) bool {
	return d.state.State == policy.Draining && p.owner.command == policy.Drain && d.health.reason() == "" &&
		d.policy.OpenAt(now) && p.bookingLocked(d, now) == nil
}

// dropBidsLocked withdraws the bids on a device.
func (p *Provider) dropBidsLocked(d *device) {
	maps.DeleteFunc(p.slots.reserved, func(_ record.Ref, h slotReservation) bool { return h.devices.Has(d.index) })
}

// speedFor returns the speed that the device bids for a class of kernels.
func (d *device) speedFor(class record.Class, p record.Params) uint32 {
	advert := record.Advert{Device: d.info, Bench: d.bench.signed}
	return advert.SpeedFor(class, p)
}
