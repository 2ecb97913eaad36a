package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/wire"
)

// advertTimeout is how long a gateway has to respond to an advert. It is longer than the dial timeout, so that a
// connection failure is reported with its specific cause and not as a generic timeout.
const advertTimeout = 6 * time.Second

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

// A gatewayLink sends adverts to one gateway. Each gateway has its own, so that a dead one delays no other.
type gatewayLink struct {
	gateway  record.NodeID
	due      chan struct{}
	stop     context.CancelFunc
	status   string // outcome of the last advert, which is logged only when it changes
	outdated bool   // the gateway is known to take only one device
	// The interval is the gateway's AdvertReply.Interval, or zero if the gateway has not accepted the last advert.
	interval atomic.Int64
}

func (g *gatewayLink) needsAdvert() bool { return g.interval.Load() == 0 }

// renewAdverts has every link send an advert. It returns the time until the next renewal, which is the shortest that
// any of the gateways asks for.
func (p *Provider) renewAdverts(links []*gatewayLink) record.Millis {
	interval := wire.MaxAdvertInterval
	for _, link := range links {
		interval = min(interval, max(record.Millis(link.interval.Load()), wire.MinAdvertInterval))
	}
	p.mu.Lock()
	p.slots.advertInterval, p.slots.advertisedFull = interval, false
	p.mu.Unlock()
	for _, link := range links {
		link.renew()
	}
	return interval
}

func (g *gatewayLink) renew() {
	select {
	case g.due <- struct{}{}:
	default:
	}
}

// connectGateways starts a goroutine for each uplink, which advertises on request and retries until it succeeds.
// It keeps the given links whose gateways are still uplinks, and stops the others.
func (p *Provider) connectGateways(ctx context.Context, wg *sync.WaitGroup, links []*gatewayLink) []*gatewayLink {
	ids := p.uplinks.Choose(ctx, p.mesh())
	links = slices.DeleteFunc(links, func(g *gatewayLink) bool {
		removed := !slices.Contains(ids, g.gateway)
		if removed {
			g.stop()
		}
		return removed
	})
	for _, id := range ids {
		if slices.ContainsFunc(links, func(g *gatewayLink) bool { return g.gateway == id }) {
			continue
		}
		ctx, stop := context.WithCancel(ctx)
		g := &gatewayLink{gateway: id, due: make(chan struct{}, 1), stop: stop}
		links = append(links, g)
		wg.Go(func() {
			defer p.forgetAsk(id)
			for {
				select {
				case <-ctx.Done():
					return
				case <-g.due:
				}
				if !p.advertise(ctx, g) && delay.Sleep(ctx, advertRetry) {
					g.renew()
				}
			}
		})
	}
	return links
}

// forgetAsk drops the ask that a gateway holds, so that a removed gateway does not cap the provider's bids.
func (p *Provider) forgetAsk(gateway record.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range p.devices {
		delete(d.price.advertised, gateway)
	}
}

// The advertise method sends the current advert to a gateway and reports whether the gateway accepted it.
func (p *Provider) advertise(ctx context.Context, g *gatewayLink) bool {
	all, open := p.adverts(g.gateway)
	reply, err := p.sendAdverts(ctx, g, all)
	g.interval.Store(int64(reply.Interval))
	p.mu.Lock()
	p.maxPrice = cmp.Or(reply.MaxPrice, p.maxPrice)
	for i, d := range p.devices {
		d.price.confirm(g.gateway, all[i].Ask)
	}
	p.mu.Unlock()
	if ctx.Err() == nil && p.uplinks.Report(g.gateway, err) {
		p.advertiseSoon()
	}
	status := fmt.Sprint(err, open)
	switch {
	case g.status == status, err != nil && ctx.Err() != nil:
	case err != nil:
		p.cfg.Log.Warn("cannot advertise to gateway; retrying", "gateway", g.gateway.Short(), "err", err)
	case open && len(all) > 1:
		p.cfg.Log.Debug("for sale", "devices", len(all), "gateway", g.gateway.Short())
	case open:
		a := all[0]
		p.cfg.Log.Debug("for sale", "device", a.Device.Model, "simulated", a.Device.Simulated, "ask", a.Ask,
			"slots", a.Slots, "gateway", g.gateway.Short())
	default:
		p.cfg.Log.Debug("connected, with nothing to sell now", "gateway", g.gateway.Short())
	}
	g.status = status
	return err == nil
}

// advertiseStop tells the gateways that answer at once that no slot is free. The adverts stay valid for the usual time,
// so that jobs wait for a provider that only restarts.
func (p *Provider) advertiseStop(ctx context.Context, links []*gatewayLink) {
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
	defer cancel()
	var sent sync.WaitGroup
	for _, g := range links {
		if g.needsAdvert() {
			continue
		}
		all, _ := p.adverts(g.gateway)
		for i := range all {
			all[i].Free = 0
		}
		sent.Go(func() { _, _ = p.sendAdverts(ctx, g, all) })
	}
	sent.Wait()
}

func (p *Provider) clockFault() error {
	if p.cfg.ClockFault == nil {
		return nil
	}
	return p.cfg.ClockFault()
}

// sendAdverts sends the devices' adverts with the newest RPC that the gateway serves.
func (p *Provider) sendAdverts(ctx context.Context, g *gatewayLink, all []record.Advert) (wire.AdvertReply, error) {
	if err := p.clockFault(); err != nil { // A gateway accepts a small error, and would list a node that cannot trade.
		return wire.AdvertReply{}, err
	}
	signed := make([]record.Signed[record.Advert], len(all))
	for i, a := range all {
		var err error
		if signed[i], err = record.Sign(p.cfg.Key, a); err != nil {
			return wire.AdvertReply{}, err
		}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, advertTimeout, errors.New("the gateway is not responding"))
	defer cancel()
	q := wire.FeatureAdvert{
		Advert: signed[0], Features: p.features() | record.FeatureChallenges, Supports: record.LatestLevel,
		Uplinks: p.Uplinks(),
	}
	if len(signed) > 1 {
		q.More = signed[1:]
		reply, err := wire.Call(ctx, p.cfg.Open, g.gateway, wire.AdvertiseDevices, q)
		if !wire.IsUnknownRPC(err) {
			return reply, err
		}
		if q.More = nil; !g.outdated {
			g.outdated = true
			p.cfg.Log.Warn("the gateway runs an older release, and hires only the first device",
				"gateway", g.gateway.Short())
		}
	}
	reply, err := wire.Call(ctx, p.cfg.Open, g.gateway, wire.AdvertiseFeatures, q)
	if wire.IsUnknownRPC(err) {
		_, err = wire.Call(ctx, p.cfg.Open, g.gateway, wire.Advertise, wire.AdvertRequest{Advert: signed[0]})
	}
	return reply, err
}
