package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/wire"
)

// advertTimeout is how long a gateway has to respond to an advert. It is longer than the dial timeout, so that a
// connection failure is reported with its specific cause and not as a generic timeout.
const advertTimeout = 6 * time.Second

// advert returns the node's current advert, and whether its device is for sale.
func (p *Provider) advert() (_ record.Advert, open bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.now()
	// The sequence number is based on the clock, so that it keeps increasing across restarts.
	p.slots.advert = max(p.slots.advert+1, uint64(now))
	a := record.Advert{
		Seq: p.slots.advert, Expires: now + advertTTL, Ask: p.cfg.Policy.Ask(p.owner.price.demand, now),
		Region: p.cfg.Policy.Region, Device: p.device,
		Slots: p.cfg.Policy.Slots, Windows: p.windowsLocked(now), Tiers: p.cfg.Policy.Sells(), Grade: p.bench.missing,
		Bench: p.bench.signed,
	}
	if p.owner.device.State == policy.Free {
		a.Free = a.Slots - min(a.Slots, p.slots.running)
	}
	p.slots.advertisedFull = a.Free == 0
	p.owner.price.advertised = min(cmp.Or(p.owner.price.advertised, a.Ask), a.Ask)
	return a, p.openLocked(now)
}

// The advertise method sends the current advert to every gateway and reports whether all of them accepted it. To
// avoid repeated log lines, it logs a gateway's status only when the status has changed since the last call.
func (p *Provider) advertise(ctx context.Context, lastStatus map[record.NodeID]string) bool {
	a, open := p.advert()
	s, err := record.Sign(p.cfg.Key, a)
	if err != nil {
		p.cfg.Log.Error("advertise", "err", err)
		return false
	}
	short, cancel := context.WithTimeoutCause(ctx, advertTimeout, errors.New("the gateway is not responding"))
	defer cancel()
	errs := make([]error, len(p.cfg.Mesh.Gateways))
	var wg sync.WaitGroup
	for i, g := range p.cfg.Mesh.Gateways {
		wg.Go(func() {
			_, errs[i] = wire.Call(short, p.cfg.Open, g.Key.ID(), wire.Advertise, wire.AdvertRequest{Advert: s})
		})
	}
	wg.Wait()
	p.mu.Lock()
	p.owner.price.advertised = a.Ask
	p.mu.Unlock()
	for i, g := range p.cfg.Mesh.Gateways {
		id, status := g.Key.ID(), fmt.Sprint(errs[i], open)
		switch {
		case lastStatus[id] == status, errs[i] != nil && ctx.Err() != nil:
		case errs[i] != nil:
			p.cfg.Log.Warn("cannot advertise to gateway; retrying", "gateway", id.Short(), "err", errs[i])
		case open:
			p.cfg.Log.Debug("for sale", "device", a.Device.Model, "simulated", a.Device.Simulated, "ask", a.Ask,
				"slots", a.Slots, "gateway", id.Short())
		default:
			p.cfg.Log.Debug("connected, with nothing to sell now", "gateway", id.Short())
		}
		lastStatus[id] = status
	}
	return errors.Join(errs...) == nil
}
