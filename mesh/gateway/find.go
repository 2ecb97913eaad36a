package gateway

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func errNoJob() error { return wire.Refuse(wire.NotFound, "no such job") }

// find returns any job in the ledger. A job that is no longer in memory is reloaded from the ledger.
func (g *Gateway) find(ctx context.Context, ref record.Ref) (*job, error) {
	if err := g.env.AwaitReady(ctx); err != nil {
		return nil, err
	}
	if j := g.jobs.get(ref); j != nil {
		return j, nil
	}
	if g.env.HasPeers() { // Another gateway may have just admitted the job.
		if err := g.env.Ledger.Sync(ctx); err != nil {
			return nil, err
		}
	}
	return g.lookUp(ctx, ref)
}

// lookUp is like find for a caller that has just caught up with the ledger.
func (g *Gateway) lookUp(ctx context.Context, ref record.Ref) (*job, error) {
	if j := g.jobs.get(ref); j != nil {
		return j, nil
	}
	return g.loadJob(ctx, ref)
}

// findCurrent is like find, but first catches up with the ledger if another gateway supervises the job. A tenant that
// changes gateways therefore never sees a job in an earlier state.
func (g *Gateway) findCurrent(ctx context.Context, ref record.Ref) (*job, error) {
	j, err := g.find(ctx, ref)
	if err != nil {
		return nil, err
	}
	if _, remote := g.supervisorOf(j); remote || !g.env.UpToDate() {
		err = g.env.Ledger.Sync(ctx)
	}
	return j, err
}

// supervisorOf returns a job's supervisor, and whether the job is open and supervised by another gateway.
func (g *Gateway) supervisorOf(j *job) (_ record.NodeID, remote bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.logged.supervisor, !j.endedLocked() && j.logged.supervisor != g.env.ID
}

// loadJob rebuilds a job by replaying its ledger entries. An ended job is cached for a while, because clients tend to
// ask about it repeatedly.
func (g *Gateway) loadJob(ctx context.Context, ref record.Ref) (j *job, _ error) {
	for e, err := range g.env.Ledger.Query(ctx, wire.QueryRequest{Job: ref}) {
		if err != nil {
			return nil, err
		}
		if j == nil && e.Job != nil {
			j = newJob(*e.Job, e.Time)
			j.body, _ = g.storage.ReadBody(j.signed) // The body has the name and labels, for as long as it is retained.
		}
		if j != nil {
			g.applyToJobLocked(j, e, e.Time) // no lock is needed because j is not shared yet
		}
	}
	if j == nil {
		return nil, errNoJob()
	}
	if j.endedLocked() {
		g.jobs.cacheEnded(j, g.env.Now())
	}
	return j, nil
}

// forward passes a tenant's streaming request to the gateway that supervises the job, and relays the replies. It does
// not forward another gateway's request, so that two gateways with different views of the ledger cannot loop.
func forward[Q, R any](
	ctx context.Context, g *Gateway, c wire.Caller, to record.NodeID, v wire.RPC[Q, R], q Q, send func(R) error,
) error {
	if c.Roles&wire.Owner == 0 || g.env.Peers.IsDown(to) {
		return errMoving()
	}
	return g.env.Open.Call(ctx, to, func(ctx context.Context, to record.NodeID) error {
		for r, err := range wire.Stream(ctx, g.env.Open, to, v, q) {
			if wire.Is(err, wire.Denied) { // This gateway has been removed from the mesh, or was only just added.
				return errMoving()
			}
			if err == nil {
				err = send(r)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func errMoving() error {
	return &wire.Error{Code: wire.Unavailable, Text: "the job's gateway is unavailable", Next: "try again"}
}
