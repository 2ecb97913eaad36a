package fleet

import (
	"context"
	"errors"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh"
	"idlemesh/mesh/wire"
)

// A gateway reaches a provider that it is not connected to through one of the provider's uplinks. Bids travel that way,
// because most of them lose. For anything else, the uplink summons the provider, which then dials back.

var errNoUplink = errors.New("the peer is not connected and has no known address")

// otherUplinks returns a provider's uplinks, except this gateway.
func (f *Service) otherUplinks(provider record.NodeID) []record.NodeID {
	f.mu.Lock()
	uplinks := slices.Clone(f.offers[provider].uplinks)
	f.mu.Unlock()
	return slices.DeleteFunc(uplinks, func(id record.NodeID) bool { return id == f.env.ID || !f.env.IsMember(id) })
}

// proxiesFor returns the gateways that can pass a request on to a provider, or nil if it is better sent directly.
func (f *Service) proxiesFor(provider record.NodeID) []record.NodeID {
	if _, connected := f.env.RTT(provider); connected {
		return nil
	}
	return f.otherUplinks(provider)
}

// requestBids calls Solicit on a provider.
func (f *Service) requestBids(ctx context.Context, id record.NodeID, q wire.Solicitation) (wire.BidReply, error) {
	proxies := f.proxiesFor(id)
	if len(proxies) == 0 {
		return wire.Call(ctx, f.env.Open, id, wire.Solicit, q)
	}
	rep, err := wire.CallAny(ctx, f.env.Open, proxies, wire.Proxy, wire.ProxyRequest{Peer: id, Solicit: &q})
	if err == nil && rep.Refusal != nil {
		err = rep.Refusal
	}
	return rep.BidReply, err
}

// requestRelease calls Release on a provider.
func (f *Service) requestRelease(ctx context.Context, id record.NodeID, q wire.ReleaseRequest) (err error) {
	if proxies := f.proxiesFor(id); len(proxies) > 0 {
		_, err = wire.CallAny(ctx, f.env.Open, proxies, wire.Proxy, wire.ProxyRequest{Peer: id, Release: &q})
	} else {
		_, err = wire.Call(ctx, f.env.Open, id, wire.Release, q)
	}
	return err
}

// Summon has a provider connect to this gateway. It is a mesh.Summoner.
func (f *Service) Summon(ctx context.Context, id record.NodeID, proto string) error {
	// A provider makes a Blob connection only when it has data to move, so a standby may lack one.
	if proto == mesh.Blob && f.endpoint != nil && f.endpoint.RemoteAddr(id) != nil {
		rep, err := wire.Call(ctx, f.env.Open, id, wire.Proxied, wire.ProxyRequest{Peer: f.env.ID, DialBack: proto})
		if err == nil && rep.Refusal != nil {
			return rep.Refusal
		}
		return err
	}
	uplinks := f.otherUplinks(id)
	if len(uplinks) == 0 {
		return errNoUplink
	}
	rep, err := wire.CallAny(ctx, f.env.Open, uplinks, wire.Proxy, wire.ProxyRequest{Peer: id, DialBack: proto})
	if err == nil && rep.Refusal != nil {
		f.withdraw(id)
		return rep.Refusal
	}
	return err
}

// unreachableFor is how long the forwarded adverts of a provider that could not dial back are ignored, in ms.
const unreachableFor = 60_000

// withdraw takes a provider that is alive but cannot connect to this gateway out of the order book. Jobs then go to
// other providers, or to a gateway that the provider reaches.
func (f *Service) withdraw(id record.NodeID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if o, known := f.offers[id]; known && o.from == nil {
		o.ignoredUntil = f.env.Now() + unreachableFor
		f.offers[id] = o
		f.book.Withdraw(id)
	}
}

// proxy passes another gateway's request on to a connected provider. It never summons the provider, which could loop.
func (f *Service) proxy(ctx context.Context, c wire.Caller, q wire.ProxyRequest) (wire.ProxyReply, error) {
	provider := q.Peer
	if _, connected := f.env.RTT(provider); !connected {
		return wire.ProxyReply{}, wire.Refuse(wire.Unavailable, "proxy: the provider is not connected to this gateway")
	}
	q.Peer = c.ID
	return wire.Call(ctx, f.env.Open, provider, wire.Proxied, q)
}
