// Package advertiser keeps a provider's adverts current at its uplinks. An advert is a signed offer of a device, and an
// uplink is a gateway to which the provider stays connected.
//
// One goroutine drives an Advertiser, which starts another for each gateway. Only Soon is safe for concurrent use.
package advertiser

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
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/uplink"
	"idlemesh/mesh/wire"
)

// Retry is the delay after a failed advert.
const Retry = time.Second

// A Source is what an Advertiser needs from the provider.
type Source interface {
	// BeginRenewal records that new adverts are about to be sent, and the time until the ones after them.
	BeginRenewal(interval record.Millis)
	// Adverts returns the current advert of each device for a gateway, and whether any device is for sale.
	Adverts(gateway record.NodeID) (all []record.Advert, open bool)
	Features() record.Features
	// ConfirmAdverts records the asks that a gateway holds, and the mesh's maximum price unless that is zero.
	ConfirmAdverts(gateway record.NodeID, all []record.Advert, maxPrice record.Amount)
	// ForgetAsk drops the ask that a removed gateway holds.
	ForgetAsk(gateway record.NodeID)
}

// An Advertiser sends one provider's adverts.
type Advertiser struct {
	env     *env.Env
	source  Source
	uplinks *uplink.Set
	early   chan struct{}
	links   []*gatewayLink
	sent    atomic.Uint64 // the record.Features of the last advert that has been answered or has failed
}

// New returns an advertiser without links.
func New(e *env.Env, source Source, uplinks *uplink.Set) *Advertiser {
	return &Advertiser{env: e, source: source, uplinks: uplinks, early: make(chan struct{}, 1)}
}

// Early returns a channel that signals a call of Soon.
func (a *Advertiser) Early() <-chan struct{} { return a.early }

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

func (g *gatewayLink) renew() {
	select {
	case g.due <- struct{}{}:
	default:
	}
}

// Soon asks for an early advert. It is safe for concurrent use, and may be called under any lock.
func (a *Advertiser) Soon() {
	select {
	case a.early <- struct{}{}:
	default:
	}
}

// HasUnansweredLink reports whether some gateway has not accepted the last advert.
func (a *Advertiser) HasUnansweredLink() bool {
	return slices.ContainsFunc(a.links, (*gatewayLink).needsAdvert)
}

// IsBehind reports whether the provider's features have changed since the last advert. It is safe for concurrent use.
func (a *Advertiser) IsBehind() bool { return record.Features(a.sent.Load()) != a.source.Features() }

// Renew has every link send an advert. It returns the time until the next renewal, which is the shortest that
// any of the gateways asks for.
func (a *Advertiser) Renew() record.Millis {
	interval := wire.MaxAdvertInterval
	for _, link := range a.links {
		interval = min(interval, max(record.Millis(link.interval.Load()), wire.MinAdvertInterval))
	}
	a.source.BeginRenewal(interval)
	for _, link := range a.links {
		link.renew()
	}
	return interval
}

// Connect starts a goroutine for each uplink, which advertises on request and retries until it succeeds.
// It keeps the links whose gateways are still uplinks, and stops the others.
func (a *Advertiser) Connect(ctx context.Context, wg *sync.WaitGroup) {
	ids := a.uplinks.Choose(ctx, a.env.Mesh())
	a.links = slices.DeleteFunc(a.links, func(g *gatewayLink) bool {
		removed := !slices.Contains(ids, g.gateway)
		if removed {
			g.stop()
		}
		return removed
	})
	for _, id := range ids {
		if slices.ContainsFunc(a.links, func(g *gatewayLink) bool { return g.gateway == id }) {
			continue
		}
		ctx, stop := context.WithCancel(ctx)
		g := &gatewayLink{gateway: id, due: make(chan struct{}, 1), stop: stop}
		a.links = append(a.links, g)
		wg.Go(func() {
			defer a.source.ForgetAsk(id)
			for {
				select {
				case <-ctx.Done():
					return
				case <-g.due:
				}
				if !a.advertise(ctx, g) && delay.Sleep(ctx, Retry) {
					g.renew()
				}
			}
		})
	}
}

// The advertise method sends the current advert to a gateway and reports whether the gateway accepted it.
func (a *Advertiser) advertise(ctx context.Context, g *gatewayLink) bool {
	all, open := a.source.Adverts(g.gateway)
	reply, err := a.sendAdverts(ctx, g, all)
	g.interval.Store(int64(reply.Interval))
	a.source.ConfirmAdverts(g.gateway, all, reply.MaxPrice)
	if ctx.Err() == nil && a.uplinks.Report(g.gateway, err) {
		a.Soon()
	}
	status := fmt.Sprint(err, open)
	switch {
	case g.status == status, err != nil && ctx.Err() != nil:
	case err != nil:
		a.env.Log.Warn("cannot advertise to gateway; retrying", "gateway", g.gateway.Short(), "err", err)
	case open && a.env.MeshFile.Params.Team:
		for _, advert := range all {
			a.env.Log.Debug("shared with the team", "device", advert.Device.Model,
				"memory", humanize.Size(advert.Device.VRAM), "slots", advert.Slots, "gateway", g.gateway.Short())
		}
	case open && len(all) > 1:
		a.env.Log.Debug("for sale", "devices", len(all), "gateway", g.gateway.Short())
	case open:
		first := all[0]
		a.env.Log.Debug("for sale", "device", first.Device.Model, "simulated", first.Device.Simulated,
			"ask", first.Ask, "slots", first.Slots, "gateway", g.gateway.Short())
	default:
		a.env.Log.Debug("connected, with nothing to offer now", "gateway", g.gateway.Short())
	}
	g.status = status
	return err == nil
}

// Stop tells the gateways that answer at once that no slot is free. The adverts stay valid for the usual time,
// so that jobs wait for a provider that only restarts.
func (a *Advertiser) Stop(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
	defer cancel()
	var sent sync.WaitGroup
	for _, g := range a.links {
		if g.needsAdvert() {
			continue
		}
		all, _ := a.source.Adverts(g.gateway)
		for i := range all {
			all[i].Free = 0
		}
		sent.Go(func() { _, _ = a.sendAdverts(ctx, g, all) })
	}
	sent.Wait()
}

// sendAdverts sends the devices' adverts to one gateway.
func (a *Advertiser) sendAdverts(ctx context.Context, g *gatewayLink, all []record.Advert) (wire.AdvertReply, error) {
	features := a.source.Features()
	defer a.sent.Store(uint64(features))
	if err := a.env.TimeFault(); err != nil { // A gateway would tolerate a clock that is too wrong to trade.
		return wire.AdvertReply{}, err
	}
	signed := make([]record.Signed[record.Advert], len(all))
	for i, advert := range all {
		var err error
		if signed[i], err = record.Sign(a.env.Key, advert); err != nil {
			return wire.AdvertReply{}, err
		}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, env.GatewayTimeout, errors.New("the gateway is not responding"))
	defer cancel()
	q := wire.FeatureAdvert{
		Advert: signed[0], Features: features | record.FeatureChallenges, Supports: record.LatestLevel,
		Uplinks: a.uplinks.List(),
	}
	rpc := wire.AdvertiseFeatures
	if len(signed) > 1 {
		rpc = wire.AdvertiseDevices
		q.More = signed[1:]
	}
	return wire.Call(ctx, a.env.Open, g.gateway, rpc, q)
}
