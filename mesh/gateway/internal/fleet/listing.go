package fleet

import (
	"context"
	"maps"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// nodes answers a release that knows one device for each provider.
func (f *Service) nodes(ctx context.Context, c wire.Caller, q wire.NodesRequest, send func(wire.NodeInfo) error) error {
	return f.nodeDevices(ctx, c, q, func(n wire.NodeInfo) error {
		n.More = nil
		return send(n)
	})
}

// nodeDevices lists the providers that have an unexpired advert.
func (f *Service) nodeDevices(
	_ context.Context, _ wire.Caller, _ wire.NodesRequest, send func(wire.NodeInfo) error,
) error {
	now := f.env.Now()
	var list []wire.NodeInfo
	f.expireOffers(now)
	f.mu.Lock()
	for id, o := range f.offers {
		c := f.book.Candidate(now, id)
		n := wire.NodeInfo{
			ID: id, Key: o.key, RTT: c.RTT, Q: c.Standing.Reliability(), Seen: o.received,
			Offer: f.listedOfferLocked(c, now),
		}
		for i := range o.more {
			n.More = append(n.More, f.listedOfferLocked(f.book.DeviceCandidate(now, id, i+1), now))
		}
		list = append(list, n)
	}
	f.mu.Unlock()
	for _, n := range list {
		if err := send(n); err != nil {
			return err
		}
	}
	return nil
}

// listedOfferLocked is like offerOf, but tells a suspended node from a busy one, which the order book does not.
func (f *Service) listedOfferLocked(c market.Candidate, now record.Millis) wire.Offer {
	o := offerOf(c, now)
	if f.book.Suspended(now, c.ID) {
		o.State, o.Why = "suspended", "a check or an audit has rejected one of its results"
	} else if o.Open && o.State == "" && f.owing.has(c.ID) {
		o.State, o.Why = wire.StateDelivering, whyOwing
	}
	return o
}

func offerOf(c market.Candidate, now record.Millis) wire.Offer {
	a, state := c.Advert, ""
	// The advert does not say why the owner has taken the device back.
	if isOpen(a, now) && a.Free == 0 && c.Busy == 0 {
		state = "paused"
	}
	return discount(wire.Offer{
		Device: a.Device, Ask: a.Ask, Region: a.Region, Tiers: a.Tiers, Slots: a.Slots, Leases: c.Busy,
		Open: isOpen(a, now), Windows: a.Windows, Grade: a.Grade, Measured: benchTime(a.Bench), State: state,
	}, c.Evidence)
}

// releases lists the feature level that each connected provider supports. A gateway that has just started first waits
// for the providers' adverts, because the list decides on an upgrade that cannot be undone.
func (f *Service) releases(
	ctx context.Context, _ wire.Caller, _ wire.ReleasesRequest, send func(wire.NodeRelease) error,
) error {
	if !f.isSingleNode && !delay.Sleep(ctx, (f.quotes.graceUntil-f.env.Now()).Duration()) {
		return ctx.Err()
	}
	f.expireOffers(f.env.Now())
	f.mu.Lock()
	offers := maps.Clone(f.offers)
	f.mu.Unlock()
	for id, o := range offers {
		if err := send(wire.NodeRelease{Node: id, Supports: o.supports}); err != nil {
			return err
		}
	}
	return nil
}

func benchTime(b *record.Signed[record.Bench]) record.Millis {
	if b == nil {
		return 0
	}
	return b.Value.At
}

// benchmarks returns the benchmark results of a provider's devices.
func (f *Service) benchmarks(
	_ context.Context, _ wire.Caller, q wire.BenchmarksRequest,
) (r wire.BenchmarksReply, _ error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, a := range f.offers[q.Node].adverts() {
		if a.Bench != nil {
			r.Devices = append(r.Devices, a.Bench.Value)
		}
	}
	return r, nil
}
