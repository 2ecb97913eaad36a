package fleet

import (
	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// rentFor returns the rent of a lease that accepts a bid at the given rate. It is zero for a free lease, and for a
// provider whose release would reject the field. Rent is proportional to speed, so a speed that no challenge supports
// counts only up to market.BaseSpeed.
func (f *Service) rentFor(terms record.Job, bid record.Signed[record.Bid], rate record.Amount) record.Rent {
	p := f.env.Params().Rent
	if !p.Charged() || rate == 0 || f.Features(bid.By())&record.FeatureRent == 0 {
		return 0
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	slots := f.book.DeviceCandidate(f.env.Now(), bid.By(), bid.Value.DeviceIndex()).Advert.Slots
	device := bid.Value.Device
	for i := range bid.Value.Devices().All() {
		c := f.book.DeviceCandidate(f.env.Now(), bid.By(), i)
		if c.Evidence.Speed != 0 {
			device.Speed = min(device.Speed, market.BaseSpeed)
		} else if i == bid.Value.DeviceIndex() { // The evidence is about the advert, which may be newer than the bid.
			device.Speed = min(device.Speed, c.Advert.Device.Speed)
		}
	}
	return p.For(terms, device, slots)
}
