package fleet

import (
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// HasOtherOffer reports whether a provider other than the given one could start a task of the job now.
func (f *Service) HasOtherOffer(job record.Signed[record.Job], than record.NodeID) bool {
	task := market.Task{Terms: job.Value, Tenant: job.By(), Tiered: true}
	f.mu.Lock()
	defer f.mu.Unlock()
	offers := f.book.OffersFor(f.env.Now(), task)
	return slices.ContainsFunc(offers, func(o market.Offer) bool { return o.Node != than && len(o.Why) == 0 })
}

// PromisedDevice returns a bid's device with the speed that it promises for any kernels. The bid's own speed may hold
// only for the job's class, and a tenant that names the wrong class must not make an honest provider look slow.
func (f *Service) PromisedDevice(terms record.Job, bid record.Signed[record.Bid]) record.Device {
	d := bid.Value.Device
	if terms.Needs.Class == 0 {
		return d
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	advertised := f.book.DeviceCandidate(f.env.Now(), bid.By(), bid.Value.DeviceIndex()).Advert.Device
	d.Speed = min(d.Speed, advertised.Speed)
	return d
}
