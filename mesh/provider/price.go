package provider

import (
	"cmp"
	"os"
	"path/filepath"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/policy"
)

// priceState holds the inputs of dynamic pricing.
type priceState struct {
	demand     policy.Demand
	advertised map[record.NodeID]record.Amount // lowest ask that each gateway may currently have on record
	savedAt    record.Millis                   // when demand was last saved; used only by Run
}

// offer records that an ask is on its way to a gateway, which may therefore hold either that ask or the previous one.
func (s *priceState) offer(gateway record.NodeID, ask record.Amount) {
	s.confirm(gateway, min(cmp.Or(s.advertised[gateway], ask), ask))
}

// confirm records the ask that a gateway holds.
func (s *priceState) confirm(gateway record.NodeID, ask record.Amount) {
	if s.advertised == nil {
		s.advertised = map[record.NodeID]record.Amount{}
	}
	s.advertised[gateway] = ask
}

// saveDemandEvery is the interval, in milliseconds, at which the demand estimate is saved. A crash loses at most one
// interval of updates.
const saveDemandEvery = 10 * 60_000

// maxPriceLocked returns the mesh's maximum price. Until a gateway has answered, that is the price in the mesh file.
func (p *Provider) maxPriceLocked() record.Amount {
	return cmp.Or(p.maxPrice, p.cfg.Mesh.Params.Reserve)
}

// ownAskLocked returns the price that a device's policy sets now. A team ignores the policy's prices.
func (p *Provider) ownAskLocked(d *device, now record.Millis) record.Amount {
	if p.cfg.Mesh.Params.Team {
		return 0
	}
	return d.policy.InMesh(p.maxPriceLocked(), d.info, d.price.demand).Ask(d.price.demand, now)
}

// askLocked returns the price to bid now. Gateways reject bids above the advertised ask, so a price increase
// takes effect only after it has been advertised.
func (p *Provider) askLocked(d *device, now record.Millis) record.Amount {
	ask := p.ownAskLocked(d, now)
	floor := min(d.policy.Floor, ask)
	for _, advertised := range d.price.advertised {
		ask = min(ask, advertised)
	}
	return max(floor, ask)
}

func (p *Provider) demandFile(d *device) string {
	return d.file(filepath.Join(p.cfg.Dir, "demand.cbor"))
}

// loadDemand loads the saved demand estimate. If the file is missing or corrupt, the estimate starts from scratch.
func (p *Provider) loadDemand(d *device) {
	var demand policy.Demand
	if b, err := os.ReadFile(p.demandFile(d)); p.cfg.Dir != "" && err == nil && record.Decode(b, &demand) == nil {
		d.price.demand = demand
	}
}

func (p *Provider) saveDemands(within record.Millis) {
	for _, d := range p.devices {
		p.saveDemand(d, within)
	}
}

// saveDemand saves the demand estimate, unless it was saved within the given number of milliseconds.
func (p *Provider) saveDemand(d *device, within record.Millis) {
	p.mu.Lock()
	price := &d.price
	b, err := record.Encode(price.demand)
	at := price.demand.At
	p.mu.Unlock()
	if p.cfg.Dir == "" || at <= price.savedAt+within {
		return
	}
	price.savedAt = at
	if err := cmp.Or(err, os.WriteFile(p.demandFile(d), b, 0o600)); err != nil {
		p.cfg.Log.Warn("cannot save the demand estimate", "err", err)
	}
}
