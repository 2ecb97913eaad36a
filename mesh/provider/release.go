package provider

import (
	"context"

	"idlemesh/mesh/wire"
)

// releaseBids frees the slots of losing bids. Only the gateway that solicited a bid may release it.
func (p *Provider) releaseBids(_ context.Context, c wire.Caller, q wire.ReleaseRequest) (wire.Ack, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, bid := range q.Bids {
		if p.slots.reserved[bid].gateway == c.ID {
			delete(p.slots.reserved, bid)
		}
	}
	return wire.Ack{}, nil
}
