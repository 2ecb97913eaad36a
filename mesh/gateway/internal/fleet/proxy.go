package fleet

import (
	"context"
	"errors"
	"net"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// A gateway reaches a provider that it is not connected to through one of the provider's uplinks. Bids travel that way,
// because most of them lose. For anything else, the uplink summons the provider, which then dials back.

var errNoUplink = errors.New("the peer is not connected and has no known address")

// A routeBook is what a router needs from the order book.
type routeBook interface {
	uplinksOf(provider record.NodeID) []record.NodeID
	addressOf(provider record.NodeID) net.Addr
	withdraw(provider record.NodeID)
}

// A router decides over which connection a gateway reaches a provider. It is safe for concurrent use.
type router struct {
	env      *env.Env
	book     routeBook
	endpoint *transport.Endpoint // set by Service.UseEndpoint
}

// otherUplinks returns a provider's uplinks, except this gateway.
func (r *router) otherUplinks(provider record.NodeID) []record.NodeID {
	uplinks := r.book.uplinksOf(provider)
	return slices.DeleteFunc(uplinks, func(id record.NodeID) bool { return id == r.env.ID || !r.env.IsMember(id) })
}

// proxiesFor returns the gateways that can pass a request on to a provider, or nil if it is better sent directly.
func (r *router) proxiesFor(provider record.NodeID) []record.NodeID {
	if _, connected := r.env.RTT(provider); connected {
		return nil
	}
	return r.otherUplinks(provider)
}

// requestBids calls Solicit on a provider.
func (r *router) requestBids(ctx context.Context, id record.NodeID, q wire.Solicitation) (wire.BidReply, error) {
	proxies := r.proxiesFor(id)
	if len(proxies) == 0 {
		return wire.Call(ctx, r.env.Open, id, wire.Solicit, q)
	}
	rep, err := wire.CallAny(ctx, r.env.Open, proxies, wire.Proxy, wire.ProxyRequest{Peer: id, Solicit: &q})
	if err == nil && rep.Refusal != nil {
		err = rep.Refusal
	}
	return rep.BidReply, err
}

// requestRelease calls Release on a provider.
func (r *router) requestRelease(ctx context.Context, id record.NodeID, q wire.ReleaseRequest) (err error) {
	if proxies := r.proxiesFor(id); len(proxies) > 0 {
		_, err = wire.CallAny(ctx, r.env.Open, proxies, wire.Proxy, wire.ProxyRequest{Peer: id, Release: &q})
	} else {
		_, err = wire.Call(ctx, r.env.Open, id, wire.Release, q)
	}
	return err
}

// summon has a provider connect to this gateway. It is a transport.Summoner.
func (r *router) summon(ctx context.Context, id record.NodeID, proto string) error {
	// A provider makes a Blob connection only when it has data to move, so a standby may lack one.
	if proto == transport.Blob && r.endpoint != nil && r.endpoint.RemoteAddr(id) != nil {
		rep, err := wire.Call(ctx, r.env.Open, id, wire.Proxied, wire.ProxyRequest{Peer: r.env.ID, DialBack: proto})
		if err == nil && rep.Refusal != nil {
			return rep.Refusal
		}
		return err
	}
	uplinks := r.otherUplinks(id)
	if len(uplinks) == 0 {
		return errNoUplink
	}
	rep, err := wire.CallAny(ctx, r.env.Open, uplinks, wire.Proxy, wire.ProxyRequest{Peer: id, DialBack: proto})
	if err == nil && rep.Refusal != nil {
		r.book.withdraw(id)
		return rep.Refusal
	}
	return err
}

// proxy passes another gateway's request on to a connected provider. It never summons the provider, which could loop.
func (r *router) proxy(ctx context.Context, c wire.Caller, q wire.ProxyRequest) (wire.ProxyReply, error) {
	provider := q.Peer
	if _, connected := r.env.RTT(provider); !connected {
		return wire.ProxyReply{}, wire.Refuse(wire.Unavailable, "proxy: the provider is not connected to this gateway")
	}
	q.Peer = c.ID
	return wire.Call(ctx, r.env.Open, provider, wire.Proxied, q)
}
