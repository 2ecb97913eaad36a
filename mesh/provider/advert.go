package provider

import (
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

// advert returns the node's current advert for a gateway, and whether its device is for sale.
func (p *Provider) advert(gateway record.NodeID) (_ record.Advert, open bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.now()
	// The sequence number is based on the clock, so that it keeps increasing across restarts.
	p.slots.advert = max(p.slots.advert+1, uint64(now))
	a := record.Advert{
		Seq: p.slots.advert, Expires: now + max(p.slots.advertInterval, wire.MinAdvertInterval) + wire.AdvertGrace,
		Ask: p.cfg.Policy.Ask(p.owner.price.demand, now), Region: p.cfg.Policy.Region, Device: p.device,
		Slots: p.cfg.Policy.Slots, Windows: p.windowsLocked(now), Tiers: p.cfg.Policy.Sells(), Grade: p.bench.missing,
		Bench: p.bench.signed,
	}
	if p.owner.device.State == policy.Free {
		a.Free = a.Slots - min(a.Slots, p.slots.running)
	}
	p.slots.advertisedFull = p.slots.advertisedFull || a.Free == 0
	p.owner.price.offer(gateway, a.Ask)
	return a, p.openLocked(now)
}

// A gatewayLink sends adverts to one gateway. Each gateway has its own, so that a dead one delays no other.
type gatewayLink struct {
	gateway record.NodeID
	due     chan struct{}
	stop    context.CancelFunc
	status  string // outcome of the last advert, which is logged only when it changes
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
	ids := p.chooseUplinks(ctx)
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
	delete(p.owner.price.advertised, gateway)
}

// The advertise method sends the current advert to a gateway and reports whether the gateway accepted it.
func (p *Provider) advertise(ctx context.Context, g *gatewayLink) bool {
	a, open := p.advert(g.gateway)
	reply, err := p.sendAdvert(ctx, g.gateway, a)
	g.interval.Store(int64(reply.Interval))
	p.mu.Lock()
	p.owner.price.confirm(g.gateway, a.Ask)
	if ctx.Err() == nil {
		p.reportAdvertLocked(g.gateway, err == nil)
	}
	p.mu.Unlock()
	status := fmt.Sprint(err, open)
	switch {
	case g.status == status, err != nil && ctx.Err() != nil:
	case err != nil:
		p.cfg.Log.Warn("cannot advertise to gateway; retrying", "gateway", g.gateway.Short(), "err", err)
	case open:
		p.cfg.Log.Debug("for sale", "device", a.Device.Model, "simulated", a.Device.Simulated, "ask", a.Ask,
			"slots", a.Slots, "gateway", g.gateway.Short())
	default:
		p.cfg.Log.Debug("connected, with nothing to sell now", "gateway", g.gateway.Short())
	}
	g.status = status
	return err == nil
}

func (p *Provider) sendAdvert(ctx context.Context, gateway record.NodeID, a record.Advert) (wire.AdvertReply, error) {
	signed, err := record.Sign(p.cfg.Key, a)
	if err != nil {
		return wire.AdvertReply{}, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, advertTimeout, errors.New("the gateway is not responding"))
	defer cancel()
	reply, err := wire.Call(ctx, p.cfg.Open, gateway, wire.AdvertiseFeatures, wire.FeatureAdvert{
		Advert: signed, Features: record.AllFeatures, Supports: record.LatestLevel, Uplinks: p.Uplinks(),
	})
	if wire.IsUnknownRPC(err) {
		_, err = wire.Call(ctx, p.cfg.Open, gateway, wire.Advertise, wire.AdvertRequest{Advert: signed})
	}
	return reply, err
}
