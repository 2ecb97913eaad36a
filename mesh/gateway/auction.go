package gateway

import (
	"context"
	"errors"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/fleet"
	"idlemesh/mesh/internal/plan"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// retryDelay is how long a job waits before its next auction, in ms.
const retryDelay = 2000

func (g *Gateway) startAuction(r *fleet.Round) {
	g.env.Work.Go(func(ctx context.Context) { g.auction(ctx, r) })
}

// auction collects bids for the tasks of a round and starts an attempt for each award. Ties are broken by a random
// beacon drawn after bidding has closed, so bidders cannot predict it.
func (g *Gateway) auction(ctx context.Context, r *fleet.Round) {
	j := g.jobs.get(r.Tasks[0].Job)
	if j == nil {
		return // The job has ended in the meantime.
	}
	if r.Err != nil {
		if !g.offerUnmatched(ctx, j, r.Err) {
			g.giveUp(j, r.Step)
		}
		return
	}
	j.mu.Lock()
	body := j.body
	j.mu.Unlock()
	err := g.award(j, r, g.fleet.Solicit(ctx, r, j.signed, body))
	if errors.Is(err, market.ErrTie) {
		err = g.fleet.BreakTie(ctx, r)
		err = errors.Join(err, g.award(j, r, nil))
	}
	if err != nil {
		g.env.Log.Error("auction", "job", j.ref.JobID(), "err", err)
	}
}

// award lets the fleet pick the winners, and signs their leases as the tenant's delegate. It rechecks each task,
// because the job may have been cancelled or the task leased while bids were being collected.
func (g *Gateway) award(j *job, r *fleet.Round, refused []record.NodeID) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.placement.refused = append(j.placement.refused, refused...)
	awards, err := g.fleet.Decide(r, j.body, !j.feed.auctionReported || r.Tasks[0].Attempt > 1)
	if err != nil {
		return err
	}
	var won []*attempt
	reserve := j.plan.ReserveAfter(j.pendingLocked())
	for _, w := range awards {
		j.placement.recordedWait = false
		j.placement.wait.refusedAt = 0
		w.Lease.Epoch, w.Lease.Reserve = j.plan.Epoch, reserve
		lease, errSign := record.Sign(g.env.Key, w.Lease)
		err = errors.Join(err, errSign)
		// The ledger would refuse a paid lease with no credits reserved, and that failure would be blamed on the task's
		// snapshot.
		lacksReserve := reserve == 0 && !j.signed.Value.IsFree()
		if errSign != nil || lacksReserve || !j.needsProviderLocked(w.Task) || !g.keepStateLocked(j) {
			g.fleet.Release(w.Task)
			continue
		}
		a := g.newAttemptLocked(j, lease)
		if j.signed.Value.IsDurable() {
			a.joinChainLocked()
		} else {
			g.discardIfRefutedLocked(j, w.Task.Shard)
			a.From, a.origin = j.resumePointLocked(w.Task.Shard)
			a.Fresh = a.From == nil
		}
		won = append(won, a)
	}
	if r.Kind == fleet.PoolRound && len(awards) > 0 && !j.placement.assembled {
		j.placement.assembled = true
		joinPool(j.ref, len(r.Tasks), won)
	} else if r.Kind == fleet.PoolRound {
		j.failure.retryAt = g.env.Now() + 2*retryDelay // The bids of this round must expire first.
	}
	for _, a := range won {
		g.startAttempt(a)
	}
	if len(won) == 0 {
		g.notifyWaitingLocked(j, r.Tasks, r.Refusal)
	} else if !j.feed.auctionReported {
		a := r.Summary(g.fleet.Census(j.signed.Value, j.body.Nearby), len(won), g.env.Now())
		j.feed.auctionReported = true
		j.feed.record(g.env.Now(), wire.JobEvent{Kind: wire.Auctioned, Auction: &a})
	}
	return err
}

// pendingLocked sums up the leases and the top-ups that are on their way to the ledger.
func (j *job) pendingLocked() (p plan.Pending) {
	for shard, a := range j.attempts {
		p.Reserved += a.payment.toppingUp
		if t := &j.plan.Tasks[shard]; t.Phase == plan.Waiting && t.Attempt < a.Lease.Value.Attempt {
			p.Leases++
			p.Reserved += a.Lease.Value.Reserve
		}
	}
	return p
}

// needsProviderLocked reports whether a task is still waiting for a provider.
func (j *job) needsProviderLocked(t market.Task) bool {
	if j.state != active || j.plan.Cancelled() || j.placement.cancelling > 0 || j.attempts[t.Shard] != nil {
		return false
	}
	is := &j.plan.Tasks[t.Shard]
	return is.Phase == plan.Waiting && is.Attempt+1 == t.Attempt
}

// giveUp closes a job because no node can run it. A job that has already run on some node is kept waiting instead,
// because that node or a similar one is likely to come back. That is not so for a single node that has failed the test
// of own kernels, which it runs in a job's first attempt. A job with a snapshot still waits, for another device.
func (g *Gateway) giveUp(j *job, s market.Step) {
	cause := &wire.Error{Code: wire.NoMatch, Text: s.Err.Error()}
	j.mu.Lock()
	defer j.mu.Unlock()
	if none := (*market.NoMatchError)(nil); errors.As(s.Err, &none) {
		cause.Next = none.Advice()
		if len(j.placement.held) > 0 {
			return // The tenant's own nodes will run the job.
		}
		if g.cfg.SingleNode && none.Counts[market.NoOwnKernels] > 0 && len(j.snapshotsLocked()) == 0 {
			cause = j.noOwnKernelsLocked()
		} else if j.plan.Begun() {
			j.failure.retryAt = max(j.failure.retryAt, g.env.Now()+retryDelay)
			g.notifyWaitingLocked(j, s.Tasks, "")
			return
		}
	}
	if j.state == active && j.plan.Live() == 0 && len(j.attempts) == 0 {
		g.fleet.RecordWait(j.demandLocked(s.Tasks))
		j.failure.cause = cause
		g.closeLocked(j, record.Expired)
	}
}
