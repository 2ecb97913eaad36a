package gateway

import (
	"context"
	"errors"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A gateway reaches a provider that it is not connected to through one of the provider's uplinks. Bids travel that way,
// because most of them lose. For anything else, the uplink summons the provider, which then dials back.

var errNoUplink = errors.New("the peer is not connected and has no known address")

// otherUplinks returns a provider's uplinks, except this gateway.
func (g *Gateway) otherUplinks(provider record.NodeID) []record.NodeID {
	g.market.mu.Lock()
	uplinks := slices.Clone(g.market.offers[provider].uplinks)
	g.market.mu.Unlock()
	return slices.DeleteFunc(uplinks, func(id record.NodeID) bool { return id == g.log.self || !g.isMember(id) })
}

// proxiesFor returns the gateways that can pass a request on to a provider, or nil if it is better sent directly.
func (g *Gateway) proxiesFor(provider record.NodeID) []record.NodeID {
	if _, connected := g.cfg.RTT(provider); connected {
		return nil
	}
	return g.otherUplinks(provider)
}

// requestBids calls Solicit on a provider.
func (g *Gateway) requestBids(ctx context.Context, id record.NodeID, q wire.Solicitation) (wire.BidReply, error) {
	proxies := g.proxiesFor(id)
	if len(proxies) == 0 {
		return wire.Call(ctx, g.cfg.Open, id, wire.Solicit, q)
	}
	rep, err := wire.CallAny(ctx, g.picker, proxies, wire.Proxy, wire.ProxyRequest{Peer: id, Solicit: &q})
	if err == nil && rep.Refusal != nil {
		err = rep.Refusal
	}
	return rep.BidReply, err
}

// requestRelease calls Release on a provider.
func (g *Gateway) requestRelease(ctx context.Context, id record.NodeID, q wire.ReleaseRequest) (err error) {
	if proxies := g.proxiesFor(id); len(proxies) > 0 {
		_, err = wire.CallAny(ctx, g.picker, proxies, wire.Proxy, wire.ProxyRequest{Peer: id, Release: &q})
	} else {
		_, err = wire.Call(ctx, g.cfg.Open, id, wire.Release, q)
	}
	return err
}

// summon has a provider connect to this gateway. It is a mesh.Summoner.
func (g *Gateway) summon(ctx context.Context, id record.NodeID, proto string) error {
	uplinks := g.otherUplinks(id)
	if len(uplinks) == 0 {
		return errNoUplink
	}
	rep, err := wire.CallAny(ctx, g.picker, uplinks, wire.Proxy, wire.ProxyRequest{Peer: id, DialBack: proto})
	if err == nil && rep.Refusal != nil {
		return rep.Refusal
	}
	return err
}

// proxy passes another gateway's request on to a connected provider. It never summons the provider, which could loop.
func (g *Gateway) proxy(ctx context.Context, c wire.Caller, q wire.ProxyRequest) (wire.ProxyReply, error) {
	provider := q.Peer
	if _, connected := g.cfg.RTT(provider); !connected {
		return wire.ProxyReply{}, wire.Refuse(wire.Unavailable, "proxy: the provider is not connected to this gateway")
	}
	q.Peer = c.ID
	return wire.Call(ctx, g.cfg.Open, provider, wire.Proxied, q)
}
