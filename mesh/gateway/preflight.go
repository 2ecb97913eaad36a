package gateway

import (
	"context"
	"errors"

	"idlemesh/mesh/wire"
)

// preflight tells a tenant whether its job would be refused, before the upload. It reserves nothing.
func (g *Gateway) preflight(
	ctx context.Context, c wire.Caller, q wire.PreflightRequest,
) (rep wire.PreflightReply, err error) {
	if err := g.env.AwaitReady(ctx); err != nil {
		return rep, err
	}
	rep.Upload, err = g.storage.Preflight(c.ID, q.Blobs)
	if err == nil {
		err = g.storage.CheckOutputs(c.ID, q.Quote.Terms, q.Blobs)
	}
	rep.Room = g.storage.Room(c.ID)
	if refusal, ok := errors.AsType[*wire.Error](err); ok && refusal.Code == wire.Funds {
		rep.Err = refusal
		return rep, nil
	}
	if err == nil {
		rep.Err, err = g.fleet.Preflight(ctx, c.ID, q)
	}
	return rep, err
}

// preflightPool tells a tenant before the upload whether its pool would be refused, for any reason that preflight knows
// or because there are too few providers.
func (g *Gateway) preflightPool(
	ctx context.Context, c wire.Caller, q wire.PreflightRequest,
) (wire.PreflightReply, error) {
	rep, err := g.preflight(ctx, c, q)
	if err == nil && rep.Err == nil {
		rep.Err, err = g.fleet.PreflightPool(ctx, c.ID, q)
	}
	return rep, err
}
