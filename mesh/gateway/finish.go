package gateway

import (
	"context"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

// A provider must claim its pay within account.CancelGrace of a Cancel entry, which is too short for a slow step or a
// large snapshot. This file therefore has the tasks save their last steps first, and writes the entry afterwards.

// A pendingCancel is a cancellation that waits for a job's tasks.
type pendingCancel struct {
	done chan struct{}
	err  error // valid once done is closed
}

// finishJob handles the FinishJob RPC. The job is cancelled even if the caller disconnects.
func (g *Gateway) finishJob(ctx context.Context, _ wire.Caller, q wire.FinishRequest) (wire.Ack, error) {
	j, err := g.findCurrent(ctx, q.Object())
	switch {
	case err != nil:
		return wire.Ack{}, err
	case !g.mayCancel(j, q.Cancel):
		return wire.Ack{}, wire.Refuse(wire.Denied, "cancel: not signed by the job's tenant")
	}
	if _, remote := g.supervisorOf(j); remote { // Providers obey only the job's supervisor.
		return wire.Ack{}, wire.Refuse(wire.Unavailable, wire.NotTheJobsGateway)
	}
	cancel := g.cancel
	if q.Stop {
		cancel = g.stopJob
	}
	j.mu.Lock()
	pending := j.pendingCancel
	if pending == nil {
		pending = &pendingCancel{done: make(chan struct{})}
		j.pendingCancel = pending
		g.env.Work.Go(func(ctx context.Context) {
			defer close(pending.done)
			defer j.suspendAwards()()
			j.awaitLastSteps(ctx, g.env.Open)
			_, pending.err = cancel(ctx, wire.Caller{}, wire.CancelRequest{Cancel: q.Cancel})
			j.mu.Lock()
			defer j.mu.Unlock()
			j.pendingCancel = nil
		})
	}
	j.mu.Unlock()
	select {
	case <-pending.done:
		return wire.Ack{}, pending.err
	case <-ctx.Done():
		return wire.Ack{}, ctx.Err()
	}
}

// finishPoll is the least time between two rounds of FinishStep calls.
const finishPoll = 250 * time.Millisecond

// awaitLastSteps returns when no task of the job is saving its last step. Each round asks every provider, because one
// that has saved its task holds the receipt back only while it is being asked.
func (j *job) awaitLastSteps(ctx context.Context, open wire.Opener) {
	var mu sync.Mutex
	savingAt := map[record.Ref]time.Time{} // when each lease last reported that it was saving
	for {
		var round sync.WaitGroup
		var saving bool
		for _, lease := range j.steppingLeases() {
			round.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, env.ProbeTimeout)
				defer cancel()
				q := wire.LeaseQuery{Lease: record.RunOf(lease)}
				rep, err := wire.Call(ctx, open, lease.Value.Bid.By(), wire.FinishStep, q)
				mu.Lock()
				defer mu.Unlock()
				if rep.Saving {
					savingAt[q.Lease] = time.Now()
				}
				// A provider may miss a round while its snapshot fills the uplink.
				missed := err != nil && time.Since(savingAt[q.Lease]) < 2*env.ProviderTimeout
				saving = saving || rep.Saving || missed
			})
		}
		round.Wait()
		if !saving || !delay.Sleep(ctx, finishPoll) {
			return
		}
	}
}

// steppingLeases returns the running leases that may have a step to finish.
func (j *job) steppingLeases() []record.Signed[record.Lease] {
	j.mu.Lock()
	defer j.mu.Unlock()
	isPlainService := j.body.Service && !j.signed.Value.IsDurable()
	if j.endedLocked() || j.plan.Cancelled() || isPlainService || j.body.Pool && !j.isElasticLocked() {
		return nil
	}
	// Rank 0 has a pool's result, and needs the other ranks to finish its step.
	return slices.DeleteFunc(j.runningLocked(), func(l record.Signed[record.Lease]) bool {
		return j.body.Pool && l.Value.Shard > 0
	})
}
