package gateway

import (
	"context"
	"errors"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// A supervisor that is alive may still be unable to run a job: it may reach none of the matching providers, or its disk
// may have lost or refused the job's body. It then hands the job over to a standby that can run it.

// handOverEvery is the interval at which a job without a body is offered to its standbys, in ms.
const handOverEvery = 2_000

// offerUnmatched offers a job that no provider matches to its standbys. It reports whether the job has moved or may
// still move.
func (g *Gateway) offerUnmatched(ctx context.Context, j *job, why error) bool {
	j.mu.Lock()
	// A limit on the round trip is measured from this gateway, and another might not reach the running tasks.
	movable := j.signed.Value.Needs.MaxRTT == 0 && j.plan.Live()+len(j.attempts)+len(j.placement.held) == 0
	j.mu.Unlock()
	_, noMatch := errors.AsType[*market.NoMatchError](why)
	return movable && noMatch && g.offerJob(ctx, j, why.Error())
}

// offerJob asks a job's live standbys in turn to adopt it. It reports whether one has, or may do so when it is asked
// again. The caller must hold no lock.
func (g *Gateway) offerJob(ctx context.Context, j *job, why string) (moving bool) {
	if !j.signed.Value.Replicated() {
		return false
	}
	if j.offering.Swap(true) {
		return true
	}
	defer j.offering.Store(false)
	ctx, cancel := context.WithTimeout(ctx, env.ProviderTimeout)
	defer cancel()
	for _, id := range j.signed.Value.Gateways() {
		if id == g.env.ID || g.env.Peers.IsDown(id) {
			continue
		}
		err := g.env.Open.Call(ctx, id, func(ctx context.Context, id record.NodeID) error {
			_, err := wire.Call(ctx, g.env.Open, id, wire.HandOver, wire.HandOverRequest{Job: j.ref})
			return err
		})
		if err == nil {
			g.env.Log.Info("handed over job", "job", j.ref.JobID(), "to", id.Short(), "why", why)
			_ = g.env.Ledger.Sync(ctx) // After an error, the Adopt entry arrives with the next ones.
			return true
		}
		// The standby of a new job may still be copying its inputs.
		moving = moving || isUnavailable(err) && !wire.IsUnreachable(err) && g.env.Now() < j.seen+bodyDelay
	}
	return moving
}

// offerUnloadedLocked offers a job whose body is missing here to its standbys in the background, if that is due.
func (g *Gateway) offerUnloadedLocked(j *job, now record.Millis) {
	if now < max(j.seen, j.placement.offered)+handOverEvery {
		return
	}
	j.placement.offered = now
	g.env.Work.Go(func(ctx context.Context) { g.offerJob(ctx, j, "its body is not on this gateway's disk") })
}

// acceptJob adopts a job at its supervisor's request, if this gateway can run it.
func (g *Gateway) acceptJob(ctx context.Context, c wire.Caller, q wire.HandOverRequest) (wire.Ack, error) {
	j, err := g.findCurrent(ctx, q.Job)
	if err != nil {
		return wire.Ack{}, err
	}
	j.mu.Lock()
	a := record.Adopt{Job: j.ref, Epoch: j.plan.Epoch + 1}
	switch {
	case j.state != standingBy || j.logged.supervisor != c.ID:
		err = wire.Refuse(wire.Invalid, "hand-over: this gateway is not the caller's standby for the job")
	case !g.hasProviderLocked(j):
		err = wire.Refuse(wire.NoMatch, "hand-over: no provider of this gateway fits")
	case g.env.Now() < j.heldUntilLocked(g.env.Now()):
		err = wire.Refuse(wire.Unavailable, "hand-over: the job has just changed its gateway")
	case !g.hasInputsLocked(j) && (g.loadBodyLocked(j) != nil || !g.hasInputsLocked(j)):
		err = wire.Refuse(wire.Unavailable, "hand-over: this gateway lacks the job's inputs")
	case j.body.Pool && j.plan.Begun():
		err = wire.Refuse(wire.Invalid, "hand-over: a running pool cannot change its gateway")
	}
	j.mu.Unlock()
	if err == nil {
		err = g.adopt(ctx, c.ID, a)
	}
	return wire.Ack{}, err
}

// hasProviderLocked reports whether a provider matches the job's next task, even if it is busy, or no task is waiting.
func (g *Gateway) hasProviderLocked(j *job) bool {
	tasks := g.waitingLocked(j, g.env.Now())
	return len(tasks) == 0 || g.fleet.Matches(tasks[0])
}
