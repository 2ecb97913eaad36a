package rendezvous

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/relaylog"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/pool"
)

const (
	// restartEvery is how often the ranks of an incomplete pool are signalled. Each signal lets a task end its step, so
	// that it can be stopped or saved while it waits.
	restartEvery = time.Second
	// replacementWait is how long ranks wait for a missing one. It bounds the rent that the tenant pays meanwhile.
	replacementWait = 10 * time.Minute
)

// An ElasticPool connects the tasks of a pool whose lost tasks are replaced. Its hub always runs in this process,
// because only the gateway can tell a lost rank from one that has ended. It keeps nothing that a restarted gateway or
// a standby would need. It is safe for concurrent use.
type ElasticPool struct {
	mu      sync.Mutex
	members []member
	current *generation   // nil while a rank is missing
	changed chan struct{} // closed and replaced whenever current is
	since   time.Time     // when current was last replaced
}

type member struct {
	lease record.Ref // zero unless the rank is linked
	ended bool
}

// A generation is one hub. It lasts until a rank joins, leaves or misses a message.
type generation struct {
	number uint16
	hub    *pool.Hub
}

// NewElasticPool returns a pool of the given size, of which no rank is linked yet.
func NewElasticPool(size int) *ElasticPool {
	return &ElasticPool{members: make([]member, size), changed: make(chan struct{})}
}

// End records that a rank will not run again, which fails the other ranks' calls. It is idempotent.
func (p *ElasticPool) End(rank int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.members[rank].ended {
		p.members[rank].ended = true
		p.restartLocked()
	}
}

// join links a rank until leave is called.
func (p *ElasticPool) join(rank int, lease record.Ref) (leave func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.members[rank].lease = lease
	p.restartLocked()
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.members[rank].lease == lease { // The replacement may have joined already.
			p.members[rank].lease = record.Ref{}
			p.restartLocked()
		}
	}
}

func (m member) isMissing() bool { return m.lease == record.Ref{} && !m.ended }

// restartLocked voids all pending calls, and starts a new generation unless a rank is missing.
func (p *ElasticPool) restartLocked() {
	close(p.changed)
	p.changed = make(chan struct{})
	p.since = time.Now()
	p.current = nil
	if slices.ContainsFunc(p.members, member.isMissing) {
		return
	}
	// The number is random, so that it also differs from those of another gateway.
	p.current = &generation{number: uint16(rand.Uint32()), hub: pool.NewHub(len(p.members))}
	for rank, m := range p.members {
		if m.ended {
			p.current.hub.Leave(rank)
		}
	}
}

// generation returns the current generation or nil, and a channel that is closed when that changes. It gives up on the
// ranks that have been missing for too long.
func (p *ElasticPool) generation() (*generation, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.current == nil && time.Since(p.since) > replacementWait {
		for rank, m := range p.members {
			p.members[rank].ended = m.ended || m.isMissing()
		}
		p.restartLocked()
	}
	return p.current, p.changed
}

// dissolve ends a generation in which a rank may have missed a reply.
func (p *ElasticPool) dissolve(g *generation) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.current == g {
		p.restartLocked()
	}
}

// A Link leads to a task of an elastic pool.
type Link struct {
	wire.Route
	Log *relaylog.Log // records what is exchanged with the task, unless it is nil
}

// relayOnce passes a reply to a task, and returns the task's next call. It records both in the task's log, if there is
// one.
func (r *Service) relayOnce(ctx context.Context, task Link, reply []byte) ([]byte, error) {
	if task.Log == nil {
		return r.roundTrip(ctx, task.Route, reply)
	}
	answered := task.Log.Sending(task.Lease, reply)
	call, err := r.roundTrip(ctx, task.Route, reply)
	if err == nil {
		answered(call)
	}
	return call, err
}

// LinkElastic relays calls and replies between a task and its pool's hub until ctx is cancelled.
func (r *Service) LinkElastic(ctx context.Context, p *ElasticPool, rank int, task Link) {
	defer p.join(rank, task.Lease)()
	for ctx.Err() == nil {
		g, changed := p.generation()
		if g == nil {
			select {
			case <-time.After(restartEvery):
				_, _ = r.relayOnce(ctx, task, pool.Restart(0)) // The signal is repeated anyway.
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		if err := r.serveRank(ctx, g, changed, rank, task); err != nil {
			p.dissolve(g)
			delay.Sleep(ctx, restartEvery)
		}
	}
}

// serveRank relays the calls of a rank until the generation changes or an RPC fails.
func (r *Service) serveRank(
	ctx context.Context, g *generation, changed <-chan struct{}, rank int, task Link,
) error {
	call, err := r.relayOnce(ctx, task, pool.Restart(g.number))
	for err == nil {
		select {
		case reply := <-g.hub.Call(rank, call):
			call, err = r.relayOnce(ctx, task, pool.InGeneration(g.number, reply))
		case <-changed:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
	return err
}
