package rendezvous

import (
	"context"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/pool"
)

// A Pool connects the tasks of one pool job. Its hub runs on the provider of rank 0 if possible, and otherwise in this
// process.
type Pool struct {
	job   record.Ref
	ranks []wire.Route // empty if a rank has no lease
	hub   *pool.Hub

	offer   sync.Once
	left    chan byte     // receives each rank when its lease ends
	decided chan struct{} // closed once hosted is final
	hosted  bool          // the provider of rank 0 runs the hub
	over    chan struct{} // closed when the provider's hub has stopped, or has not started
}

// NewPool returns the pool of a job that has the given number of tasks. The leases must be in rank order.
func NewPool(job record.Ref, size int, leases []wire.Route) *Pool {
	if len(leases) != size {
		leases = nil
	}
	return &Pool{job: job, ranks: leases, hub: pool.NewHub(size),
		left: make(chan byte, size), decided: make(chan struct{}), over: make(chan struct{})}
}

// Link relays calls and replies between a task and its pool's hub until ctx is cancelled. The link breaks if an RPC has
// an unknown outcome, and all later calls by the task then fail. They fail from the start if p is nil, which stands for
// a pool that was lost in a restart.
func (r *Service) Link(ctx context.Context, p *Pool, rank int, task wire.Route) {
	if p != nil && !r.hostedByProvider(ctx, p, rank) {
		for call, err := r.roundTrip(ctx, task, pool.Success(nil)); err == nil; {
			select {
			case reply := <-p.hub.Call(rank, call):
				call, err = r.roundTrip(ctx, task, reply)
			case <-ctx.Done():
				err = ctx.Err()
			}
		}
		p.hub.Leave(rank)
	}
	for delay.Sleep(ctx, 100*time.Millisecond) {
		_, _ = r.roundTrip(ctx, task, pool.Failure("the link to the pool's hub broke"))
	}
}

// roundTrip passes a reply to a task, and returns the task's next call.
func (r *Service) roundTrip(ctx context.Context, task wire.Route, reply []byte) ([]byte, error) {
	for {
		call, err := wire.Call(ctx, r.env.Open, task.Node, wire.Serve, wire.TaskRequest{Lease: task.Lease, Data: reply})
		// A wire.NotFound error means that the provider has not received the Start RPC yet.
		if !wire.Is(err, wire.NotFound) || !delay.Sleep(ctx, startPoll) {
			return call.Data, err
		}
	}
}

// hostedByProvider reports whether a provider runs a pool's hub. If so, it blocks until that hub has stopped or ctx is
// cancelled. The first rank to call it starts the negotiation, and the others share the result.
func (r *Service) hostedByProvider(ctx context.Context, p *Pool, rank int) bool {
	p.offer.Do(func() { r.env.Work.Go(func(ctx context.Context) { r.superviseHost(ctx, p) }) })
	defer func() {
		select {
		case p.left <- byte(rank):
		case <-p.over:
		}
	}()
	select {
	case <-p.decided:
	case <-ctx.Done():
		return false
	}
	if p.hosted {
		select {
		case <-p.over:
		case <-ctx.Done():
		}
	}
	return p.hosted
}
