package provider

import (
	"context"
	"errors"

	"idlemesh/ledger/record"
	"idlemesh/mesh"
	"idlemesh/mesh/wire"
)

// dialBackAllowance extends a bid that was requested through an uplink, because its gateway needs a connection before
// it can start the lease. It is in milliseconds.
const dialBackAllowance = 2_000

// proxied handles a request that an uplink passes on for another gateway. The provider trusts the uplink to name that
// gateway, because a bid holds a slot only for a few seconds, and a lease starts over an authenticated connection.
func (p *Provider) proxied(ctx context.Context, _ wire.Caller, q wire.ProxyRequest) (rep wire.ProxyReply, err error) {
	gateway := wire.Caller{ID: q.Peer, Roles: wire.Gateway}
	switch _, member := p.mesh().Gateway(q.Peer); {
	case !member:
		err = wire.Refuse(wire.Unavailable, "the gateway is not in the provider's member list yet")
	case q.Solicit != nil:
		rep.BidReply, err = p.bidFor(ctx, q.Peer, *q.Solicit, bidTTL+dialBackAllowance)
	case q.Release != nil:
		_, err = p.releaseBids(ctx, gateway, *q.Release)
	default:
		err = p.dialBack(ctx, q.Peer, q.DialBack)
	}
	if errors.As(err, &rep.Refusal) {
		err = nil
	}
	return rep, err
}

func (p *Provider) dialBack(ctx context.Context, gateway record.NodeID, proto string) error {
	if proto != mesh.Control && proto != mesh.Blob {
		return wire.Refuse(wire.Invalid, "dial back: unsupported protocol")
	}
	p.markUsed(gateway)
	if err := p.endpoint.DialBack(ctx, gateway, proto); err != nil {
		return wire.Refuse(wire.Unavailable, "dial back: "+err.Error())
	}
	return nil
}
