package gateway

import (
	"context"
	"fmt"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/market"
	"idlemesh/mesh/pool"
	"idlemesh/mesh/wire"
)

func checkPool(t record.Job, body record.Body) error {
	if body.Pool && (t.Shards > pool.MaxRanks || t.Retries > 0 || t.Preemptions > 0 || body.Service) {
		return wire.Refuse(wire.Invalid,
			fmt.Sprintf("submit: a pool can have at most %d tasks, cannot be a service, and cannot allow retries or preemptions",
				pool.MaxRanks))
	}
	return nil
}

// assembleLocked gang-schedules a pool job, whose tasks must all start together. The tasks cannot be restarted
// individually, so the job is aborted if one of them later needs a new node.
func (g *Gateway) assembleLocked(j *job, tasks []market.Task, now record.Millis) {
	if len(tasks) == 0 {
		return
	}
	if j.placement.hub != nil || j.state.Begun() {
		j.abortLocked(wire.Refuse(wire.Internal, "the pool started without one of its tasks; submit it again"))
		return
	}
	var s market.Step
	var ready bool
	if g.market.withBook(func(b *market.Book) { s, ready = b.Assemble(now, tasks, j.placement.refused) }); ready {
		g.work.Go(func(ctx context.Context) { g.auction(ctx, round{Step: s, pool: true}) })
	}
}

// linkRank relays calls and replies between a task and its pool's hub until ctx is cancelled. The link breaks if the
// gateway restarts or an RPC has an unknown outcome. All later calls by the task then fail.
func (g *Gateway) linkRank(ctx context.Context, a *attempt) {
	a.job.mu.Lock()
	hub, rank := a.job.placement.hub, int(a.lease.Value.Shard)
	a.job.mu.Unlock()
	roundTrip := func(reply []byte) (call wire.ServiceReply, err error) {
		// A wire.NotFound error means that the provider has not received the Start RPC yet.
		for on := true; on; on = wire.Is(err, wire.NotFound) && delay.Sleep(ctx, 20*time.Millisecond) {
			call, err = wire.Call(ctx, g.cfg.Open, a.provider(), wire.Serve,
				wire.TaskRequest{Lease: a.lease.Ref(), Data: reply})
		}
		return call, err
	}
	if hub != nil && !a.resumed && !g.hostedByProvider(ctx, a) {
		for call, err := roundTrip(pool.Success(nil)); err == nil; {
			select {
			case reply := <-hub.Call(rank, call.Data):
				call, err = roundTrip(reply)
			case <-ctx.Done():
				err = ctx.Err()
			}
		}
		hub.Leave(rank)
	}
	for delay.Sleep(ctx, 100*time.Millisecond) {
		_, _ = roundTrip(pool.Failure("the link to the pool's hub broke"))
	}
}
