package provider

import (
	"context"
	"math"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/recompute"
	"idlemesh/mesh/wire"
)

// holdForRecompute takes a slot on the requested devices. The node's price does not apply, or a provider could escape
// its checks by asking less than all others. The returned context ends when the owner reclaims a device or the provider
// stops.
func (p *Provider) holdForRecompute(
	ctx context.Context, q wire.RecomputeRequest, isOwed bool,
) (context.Context, recompute.Slot, error) {
	access := forSale
	if isOwed {
		access = forDelivery
	} else if err := p.admitCheck(ctx, q.Job); err != nil {
		return nil, recompute.Slot{}, err
	}
	request := wire.Solicitation{Job: q.Job, Devices: []record.DeviceSet{q.Devices}}
	drafts, err := p.reserve(p.now(), request, access, true)
	if err != nil {
		return nil, recompute.Slot{}, err
	}
	d := drafts[0]
	ctx, cancel := context.WithCancel(ctx)
	p.mu.Lock()
	p.slots.recomputing[d.allotment] = cancel
	stop := context.AfterFunc(p.runCtx, cancel)
	p.mu.Unlock()
	release := func() {
		stop()
		cancel()
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.slots.recomputing, d.allotment)
		delete(p.slots.active, d.allotment)
		if p.slots.advertisedFull {
			p.advertiser.Soon()
		}
	}
	return ctx, recompute.Slot{Worker: d.name, Devices: d.devices, VRAM: d.vram, Release: release}, nil
}

// admitCheck returns a permanent refusal if the owner's policy rejects the job to be checked, so that the gateway does
// not withhold another provider's pay while it waits for this node. It returns nil while the node is not for sale,
// because that is only temporary.
func (p *Provider) admitCheck(ctx context.Context, job record.Signed[record.Job]) error {
	if !p.isForSale() {
		return nil
	}
	p.resolveTenant(ctx, job.By())
	return p.admit(job, p.now())
}

// checkMemoryLocked returns the device memory for a check on idle devices. A job that declares none may have had more
// than a slot's share on its provider, so it gets all that is spare.
func (p *Provider) checkMemoryLocked(job record.Job, a *allotment) uint64 {
	if a.vram == 0 || job.Limits.VRAM > 0 || job.Needs.VRAM > 0 {
		return a.vram
	}
	spare := uint64(math.MaxUint64)
	for _, d := range p.devices.in(a.devices) {
		spare = min(spare, d.spare())
	}
	return max(spare, a.vram)
}

// evidencePriority is how long the node stops bidding after it had no free slot to reproduce a state for a check, in
// ms. The gateway asks again within that time, so even a node that always finds work gets to supply its evidence.
const evidencePriority = record.Millis(2 * wire.EvidenceRetry / time.Millisecond)

// errEvidenceFirst returns the refusal to bid while the node keeps a slot free for evidence that it owes.
func errEvidenceFirst() error {
	return wire.Refuse(wire.Unavailable, "bid: the node keeps its next free slot for the check of an earlier task")
}

// noteEvidenceSlot records whether the node had room to reproduce a state.
func (p *Provider) noteEvidenceSlot(refusal error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.slots.evidenceUntil = 0
	if refusal != nil && p.slots.running > 0 {
		p.slots.evidenceUntil = p.now() + evidencePriority
	}
}

// awaitsEvidenceSlot reports whether a gateway has recently asked for a state that the node had no slot to reproduce.
func (p *Provider) awaitsEvidenceSlot() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.now() < p.slots.evidenceUntil
}
