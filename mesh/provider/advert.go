package provider

import (
	"cmp"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// adverts returns the current advert of each device for a gateway, and whether any device is for sale.
func (p *Provider) adverts(gateway record.NodeID) (all []record.Advert, open bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.now()
	// The sequence number is based on the clock, so that it keeps increasing across restarts.
	p.slots.advert = max(p.slots.advert+1, uint64(now))
	for _, d := range p.devices {
		a := record.Advert{
			Seq: p.slots.advert, Expires: now + max(p.slots.advertInterval, wire.MinAdvertInterval) + wire.AdvertGrace,
			Ask: p.ownAskLocked(d, now), Region: d.policy.Region, Device: d.info, Slots: d.policy.Slots,
			Windows: p.windowsLocked(d, now), Tiers: d.policy.Sells(), Grade: d.bench.missing, Bench: d.bench.signed,
		}
		if d.state.State == policy.Free {
			a.Free = a.Slots - min(a.Slots, d.running)
		}
		p.slots.advertisedFull = p.slots.advertisedFull || a.Free == 0 && d.running > 0
		d.price.offer(gateway, a.Ask)
		all, open = append(all, a), open || p.openLocked(d, now)
	}
	return all, open
}

// forgetAsk drops the ask that a gateway holds, so that a removed gateway does not cap the provider's bids.
func (p *Provider) forgetAsk(gateway record.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range p.devices {
		delete(d.price.advertised, gateway)
	}
}

// beginRenewal records that new adverts are about to be sent, and the time until the ones after them.
func (p *Provider) beginRenewal(interval record.Millis) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.slots.advertInterval, p.slots.advertisedFull = interval, false
}

// confirmAdverts records the asks that a gateway holds, and the mesh's maximum price unless that is zero.
func (p *Provider) confirmAdverts(gateway record.NodeID, all []record.Advert, maxPrice record.Amount) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.maxPrice = cmp.Or(maxPrice, p.maxPrice)
	for i, d := range p.devices {
		d.price.confirm(gateway, all[i].Ask)
	}
}
