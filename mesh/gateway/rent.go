package gateway

import (
	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// currentParams returns the mesh's parameters now in force.
func (g *Gateway) currentParams() record.Params {
	g.market.mu.Lock()
	defer g.market.mu.Unlock()
	return g.market.params.At(g.cfg.Mesh.Params, g.now())
}

func (g *Gateway) rentParams() record.RentParams { return g.currentParams().Rent }

// rentFor returns the rent of a lease that accepts a bid at the given rate. It is zero for a free lease, and for a
// provider whose release would reject the field. Rent is proportional to speed, so a speed that no challenge supports
// counts only up to market.BaseSpeed.
func (g *Gateway) rentFor(terms record.Job, bid record.Signed[record.Bid], rate record.Amount) record.Rent {
	p := g.rentParams()
	if !p.Charged() || rate == 0 || g.market.featuresOf(bid.By())&record.FeatureRent == 0 {
		return 0
	}
	g.market.mu.Lock()
	defer g.market.mu.Unlock()
	slots := g.market.book.DeviceCandidate(g.now(), bid.By(), bid.Value.DeviceIndex()).Advert.Slots
	device := bid.Value.Device
	for i := range bid.Value.Devices().All() {
		c := g.market.book.DeviceCandidate(g.now(), bid.By(), i)
		if c.Evidence.Speed != 0 {
			device.Speed = min(device.Speed, market.BaseSpeed)
		} else if i == bid.Value.DeviceIndex() { // The evidence is about the advert, which may be newer than the bid.
			device.Speed = min(device.Speed, c.Advert.Device.Speed)
		}
	}
	return p.For(terms, device, slots)
}

// owedWithoutReceiptLocked returns the work for which a lease that ends without a receipt is paid. That is the work or
// rent in its last snapshot. A service that is preempted has already delivered its responses, so it is paid for
// everything that it has reported.
func (a *attempt) owedWithoutReceiptLocked() record.Work {
	var owed record.Work
	rent := a.lease.Value.Rent
	if s := a.snapshotLocked(); s != nil {
		owed = max(s.leaseWork, rent.Due(min(s.Used.Idle, uint64(max(a.took, 0)))))
	}
	if rent > 0 && a.body.Service && a.preemptDeadline.Load() != 0 {
		owed = max(owed, a.payment.last.Work)
	}
	return owed
}
