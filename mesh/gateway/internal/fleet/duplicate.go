package fleet

import (
	"context"
	"net"
	"sync"
	"time"

	"idlemesh/mesh/wire"
)

// Two providers have one key if a home was copied. A gateway would send a lease to the one that made no bid, so it
// deals only with the one that started first. The other keeps advertising, and takes over when the first falls silent.

// duplicateProbeTimeout is how long a provider's previous address has to answer.
const duplicateProbeTimeout = time.Second

// checkSoleHolder refuses a provider if an older one with the same key is connected from another address.
func (r *router) checkSoleHolder(ctx context.Context, c wire.Caller) error {
	known := r.book.addressOf(c.ID)
	if r.endpoint == nil || known == nil || c.Addr == nil || known.String() == c.Addr.String() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, duplicateProbeTimeout)
	defer cancel()
	var holder, caller wire.StatusReply
	var probes sync.WaitGroup
	probe := func(at net.Addr, status *wire.StatusReply) {
		if conn := r.endpoint.ConnectionFrom(c.ID, at); conn != nil {
			*status, _ = wire.Call(ctx, conn, c.ID, wire.Status, wire.StatusRequest{}) // A silent node has no status.
		}
	}
	probes.Go(func() { probe(known, &holder) })
	probes.Go(func() { probe(c.Addr, &caller) })
	probes.Wait()
	if holder.ID != c.ID || caller.ID == c.ID && !holder.StartedBefore(caller) {
		r.endpoint.Prefer(c.ID, c.Addr)
		return nil
	}
	r.endpoint.Prefer(c.ID, known)
	return wire.RefuseDuplicateKey(known.String())
}
