package gateway

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// maxAdvert limits the size of an advert in bytes, because a gateway stores thousands from untrusted nodes.
const maxAdvert = 8 << 10

// advertise stores the advert of a provider whose release has no features to advertise.
func (g *Gateway) advertise(ctx context.Context, c wire.Caller, q wire.AdvertRequest) (wire.Ack, error) {
	_, err := g.advertiseFeatures(ctx, c, wire.FeatureAdvert{Advert: q.Advert, Supports: record.LevelBase})
	return wire.Ack{}, err
}

// advertiseFeatures stores a provider's latest advert, its features and its current round-trip time.
func (g *Gateway) advertiseFeatures(
	ctx context.Context, c wire.Caller, q wire.FeatureAdvert,
) (wire.AdvertReply, error) {
	if q.Advert.By() != c.ID {
		return wire.AdvertReply{}, wire.Refuse(wire.Denied, "advertise: the advert is signed by another node")
	}
	if err := g.checkAdmitted(ctx, q.Advert.By()); err != nil {
		return wire.AdvertReply{}, err
	}
	err := g.acceptAdvert(q, len(q.Uplinks) > 0 && q.Uplinks[0] == g.log.self)
	g.market.mu.Lock()
	defer g.market.mu.Unlock()
	return wire.AdvertReply{Interval: advertInterval(len(g.market.offers))}, err
}

// advertInterval returns the interval at which the given number of providers renew at most 150 adverts a second. It
// is a multiple of the shortest interval, because providers check at that period whether a renewal is due.
func advertInterval(providers int) record.Millis {
	return min(record.Millis(1+(providers-1)/1500)*wire.MinAdvertInterval, wire.MaxAdvertInterval)
}

// acceptAdvert adds an advert to the order book, and forwards it to the other gateways if asked to.
func (g *Gateway) acceptAdvert(q wire.FeatureAdvert, forward bool) error {
	if len(q.Uplinks) > wire.MaxUplinks {
		return wire.Refuse(wire.Invalid,
			fmt.Sprintf("advertise: the advert lists %d uplinks, the limit is %d", len(q.Uplinks), wire.MaxUplinks))
	}
	if err := g.checkKey(q.Advert.By()); err != nil {
		return err
	}
	adverts, err := g.checkAdverts(q)
	if err != nil {
		return wire.Refuse(wire.Invalid, "advertise: "+err.Error())
	}
	id := q.Advert.By()
	o := offer{Advert: adverts[0], more: adverts[1:], key: q.Advert.Key, features: q.Features, supports: q.Supports,
		uplinks: q.Uplinks, received: g.now()}
	if forward {
		if len(q.More) > 0 && g.level() < record.LevelDevices { // Another gateway might reject the field.
			q.More = nil
		}
		o.forwarded = new(q)
	}
	g.market.mu.Lock()
	urgent := !o.renews(g.market.offers[id], g.now())
	err = g.market.book.Adverts(g.now(), id, adverts)
	if err == nil {
		g.market.offers[id] = o
		g.market.book.SetFeatures(id, q.Features)
		g.market.firstOffer.Do(func() { close(g.market.offered) })
		g.market.book.SetOwner(id, g.market.owners.Of(id))
		g.market.book.SetRTT(id, g.rtt(id))
		g.weighLocked(id, g.now())
	}
	g.market.mu.Unlock()
	if err != nil {
		return wire.Refuse(wire.Invalid, "advertise: "+err.Error())
	}
	if forward {
		g.feeds.publish(q, urgent)
	}
	g.market.wake()
	return nil
}

// checkAdverts validates the adverts of a provider's devices and returns them.
func (g *Gateway) checkAdverts(q wire.FeatureAdvert) (all []record.Advert, _ error) {
	for _, signed := range append([]record.Signed[record.Advert]{q.Advert}, q.More...) {
		switch a := signed.Value; {
		case len(signed.Raw()) > maxAdvert:
			return nil, fmt.Errorf("the advert has %d bytes, the limit is %d", len(signed.Raw()), maxAdvert)
		case signed.Key != q.Advert.Key || a.Seq != q.Advert.Value.Seq:
			return nil, errors.New("the adverts of the devices differ in their signer or sequence number")
		case a.Device.Speed > a.Proven(signed.Key, g.cfg.Mesh.Params):
			return nil, fmt.Errorf(
				"the advertised speed (%d ‰ of the reference GPU) is not supported by the node's benchmark result",
				a.Device.Speed)
		}
		all = append(all, signed.Value)
	}
	return all, nil
}

// isOpen reports whether an advert's device is for sale now.
func isOpen(a record.Advert, now record.Millis) bool {
	return len(a.Windows) > 0 && a.Windows[0].Has(now)
}

// nodes answers a release that knows one device for each provider.
func (g *Gateway) nodes(ctx context.Context, c wire.Caller, q wire.NodesRequest, send func(wire.NodeInfo) error) error {
	return g.nodeDevices(ctx, c, q, func(n wire.NodeInfo) error {
		n.More = nil
		return send(n)
	})
}

// nodeDevices lists the providers that have an unexpired advert.
func (g *Gateway) nodeDevices(
	_ context.Context, _ wire.Caller, _ wire.NodesRequest, send func(wire.NodeInfo) error,
) error {
	now := g.now()
	var list []wire.NodeInfo
	g.market.expire(now)
	g.market.mu.Lock()
	for id, o := range g.market.offers {
		c := g.market.book.Candidate(now, id)
		n := wire.NodeInfo{
			ID: id, Key: o.key, RTT: c.RTT, Q: c.Standing.Reliability(), Seen: o.received,
			Offer: g.listedOfferLocked(c, now),
		}
		for i := range o.more {
			n.More = append(n.More, g.listedOfferLocked(g.market.book.DeviceCandidate(now, id, i+1), now))
		}
		list = append(list, n)
	}
	g.market.mu.Unlock()
	for _, n := range list {
		if err := send(n); err != nil {
			return err
		}
	}
	return nil
}

// listedOfferLocked is like offerOf, but tells a suspended node from a busy one, which the order book does not.
func (g *Gateway) listedOfferLocked(c market.Candidate, now record.Millis) wire.Offer {
	o := offerOf(c, now)
	if g.market.book.Suspended(now, c.ID) {
		o.State, o.Why = "suspended", "a check or an audit has rejected one of its results"
	}
	return o
}

func offerOf(c market.Candidate, now record.Millis) wire.Offer {
	a, state := c.Advert, ""
	if isOpen(a, now) && a.Free == 0 && c.Busy == 0 { // The advert does not say why the owner has taken the device back.
		state = "paused"
	}
	return discount(wire.Offer{
		Device: a.Device, Ask: a.Ask, Region: a.Region, Tiers: a.Tiers, Slots: a.Slots, Leases: c.Busy,
		Open: isOpen(a, now), Windows: a.Windows, Grade: a.Grade, Measured: benchTime(a.Bench), State: state,
	}, c.Evidence)
}

// releases lists the feature level that each connected provider supports.
func (g *Gateway) releases(
	_ context.Context, _ wire.Caller, _ wire.ReleasesRequest, send func(wire.NodeRelease) error,
) error {
	g.market.expire(g.now())
	g.market.mu.Lock()
	offers := maps.Clone(g.market.offers)
	g.market.mu.Unlock()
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

// awaitOffers blocks until the gateway has read the ledger, and then until the first advert arrives or the startup grace
// period ends. While the ledger is being read, leases that ended long ago occupy slots in the order book.
func (g *Gateway) awaitOffers(ctx context.Context) error {
	if err := g.awaitReady(ctx); err != nil {
		return err
	}
	select {
	case <-g.market.offered:
	case <-time.After((g.market.graceUntil - g.now()).Duration()):
	case <-ctx.Done():
	}
	return nil
}

// quote reports how many nodes match a job and at what price, without opening an escrow.
func (g *Gateway) quote(ctx context.Context, c wire.Caller, q wire.QuoteRequest) (wire.QuoteReply, error) {
	t, err := g.quotedTask(ctx, q)
	if err != nil {
		return wire.QuoteReply{}, err
	}
	if err := g.awaitOffers(ctx); err != nil {
		return wire.QuoteReply{}, err
	}
	got := g.market.quote(g.now(), t)
	rep := wire.QuoteReply{Auction: census(got), Low: got.Low, High: got.High}
	if held := g.heldOffers(c.ID, t); len(held) > 0 {
		rep.Low, rep.Auction.Fit = 0, max(rep.Auction.Fit, uint32(len(held)))
	} else if got.NoMatch != nil {
		rep.Err = &wire.Error{Code: wire.NoMatch, Text: got.NoMatch.Error(), Next: got.NoMatch.Next()}
	}
	return rep, nil
}

// maxOffers is the maximum length of each of the two lists of offers: matching nodes and non-matching nodes. The
// totals in a quote are not limited.
const maxOffers = 20

// listOffers answers a release that does not know the indexes of devices.
func (g *Gateway) listOffers(
	ctx context.Context, c wire.Caller, q wire.QuoteRequest, send func(wire.NodeOffer) error,
) error {
	return g.listDeviceOffers(ctx, c, q, func(o wire.NodeOffer) error {
		o.Devices = nil
		return send(o)
	})
}

// listDeviceOffers lists the devices that a quote is based on.
func (g *Gateway) listDeviceOffers(
	ctx context.Context, c wire.Caller, q wire.QuoteRequest, send func(wire.NodeOffer) error,
) error {
	t, err := g.quotedTask(ctx, q)
	if err != nil {
		return err
	}
	g.market.mu.Lock()
	offers := g.market.book.OffersFor(g.now(), t)
	g.market.mu.Unlock()
	held := g.heldOffers(c.ID, t)
	offers = slices.Concat(held, slices.DeleteFunc(offers, func(o market.Offer) bool {
		return slices.ContainsFunc(held, func(h market.Offer) bool {
			return h.Node == o.Node && h.Devices&o.Devices != 0
		})
	}))
	listed := map[bool]int{}
	for _, o := range offers {
		fits := len(o.Why) == 0
		if listed[fits]++; listed[fits] > maxOffers {
			continue
		}
		x := wire.NodeOffer{Node: o.Node, Device: o.Device, Rate: o.Rate, Time: o.Time}
		if g.market.deviceCount(o.Node) > 1 {
			x.Devices = slices.Collect(o.Devices.All())
		}
		for _, r := range o.Why {
			x.Why = append(x.Why, r.Explain())
		}
		if err := send(x); err != nil {
			return err
		}
	}
	return nil
}

// outlook estimates a job's price, waiting time and probability of success in each tier.
func (g *Gateway) outlook(
	ctx context.Context, c wire.Caller, q wire.QuoteRequest, send func(wire.TierOutlook) error,
) error {
	t, err := g.quotedTask(ctx, q)
	if err != nil {
		return err
	}
	for t.Terms.Tier = record.Bronze; t.Terms.Tier <= record.Gold; t.Terms.Tier++ {
		var o market.Estimate
		g.market.withBook(func(b *market.Book) { o = b.EstimateFor(g.now(), t, g.market.leaseTime) })
		if held := g.heldOffers(c.ID, t); len(held) > 0 {
			o = o.WithHeld(len(held))
		}
		if err := send(wire.TierOutlook{
			Tier: t.Terms.Tier, Fit: uint32(o.Fits + o.Busy), Low: o.Low, High: o.High, Wait: o.Wait, Chance: o.Chance,
		}); err != nil {
			return err
		}
	}
	return nil
}
