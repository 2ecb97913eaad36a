package gateway

import (
	"context"
	"sync/atomic"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A feed delivers a job's events to its watchers. The job's lock guards it.
type feed struct {
	events      []wire.JobEvent // history that is replayed to watchers that subscribe later
	grown       chan struct{}   // closed and replaced whenever an event is added to the history
	subscribers map[*subscriber]bool

	auctionReported, waitingReported bool
}

// A subscriber is one watcher's queue of transient events. Events are dropped when the queue is full.
type subscriber struct {
	queue chan *wire.JobEvent
	bytes atomic.Int64
}

// These constants limit one watcher's queue.
const (
	maxQueued      = 256
	maxQueuedBytes = 4 << 20 // bytes
)

func (e *subscriber) put(x *wire.JobEvent) {
	if e.bytes.Add(int64(len(x.Data))) > maxQueuedBytes {
		e.bytes.Add(-int64(len(x.Data)))
		return
	}
	select {
	case e.queue <- x:
	default:
		e.bytes.Add(-int64(len(x.Data)))
	}
}

// record appends an event to the history and wakes the watchers.
func (f *feed) record(now record.Millis, e wire.JobEvent) {
	e.Time = now
	f.events = append(f.events, e)
	close(f.grown)
	f.grown = make(chan struct{})
}

// broadcast sends a transient event to the current watchers without adding it to the history.
func (f *feed) broadcast(now record.Millis, e wire.JobEvent) {
	e.Time = now
	for s := range f.subscribers {
		s.put(&e)
	}
}

// subscribe registers a watcher of a job. The caller must call the returned function to unsubscribe.
func (g *Gateway) subscribe(ctx context.Context, ref record.Ref) (j *job, x *subscriber, leave func(), err error) {
	if j, err = g.find(ctx, ref); err != nil {
		return nil, nil, nil, err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	// Reject an open job that this gateway does not supervise, because the watcher would never receive any events.
	if !j.endedLocked() && (g.jobs.get(ref) != j || j.logged.supervisor != g.log.self) {
		return nil, nil, nil, wire.Refuse(wire.Unavailable,
			"the job is still being admitted, or is managed by another gateway; try again")
	}
	x = &subscriber{queue: make(chan *wire.JobEvent, maxQueued)}
	j.feed.subscribers[x] = true
	return j, x, func() {
		j.mu.Lock()
		delete(j.feed.subscribers, x)
		j.mu.Unlock()
	}, nil
}

// watch streams a job's past and future events until the job ends.
func (g *Gateway) watch(ctx context.Context, _ wire.Caller, q wire.WatchRequest, send func(wire.JobEvent) error) error {
	j, x, leave, err := g.subscribe(ctx, q.Job)
	if err != nil {
		return err
	}
	defer leave()
	forward := func(e *wire.JobEvent) error {
		x.bytes.Add(-int64(len(e.Data)))
		if e.Kind == wire.Said && !q.Output {
			return nil
		}
		return send(*e)
	}
	for i := 0; ; {
		j.mu.Lock()
		fresh, grown := j.feed.events[i:], j.feed.grown
		j.mu.Unlock()
		for len(fresh) > 0 && len(x.queue) > 0 { // send queued output first, so that it precedes later lifecycle events
			if err := forward(<-x.queue); err != nil {
				return err
			}
		}
		for _, e := range fresh {
			i++
			if err := send(e); err != nil || e.Kind == wire.Ended {
				return err
			}
		}
		select {
		case e := <-x.queue:
			if err := forward(e); err != nil {
				return err
			}
		case <-grown:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
