package gateway

import (
	"context"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/backlog"
	"idlemesh/mesh/wire"
)

// A feed delivers a job's events to its watchers. The job's lock guards it.
type feed struct {
	events      []wire.JobEvent // history that is replayed to watchers that subscribe later
	grown       chan struct{}   // closed and replaced whenever an event is added to the history
	subscribers map[*subscriber]bool
	stdout      stdoutBacklog

	auctionReported bool

	watched bool // the job has had a watcher in this process
	// The attended field is when the job last had a watcher, or else when this gateway began to schedule it.
	attended record.Millis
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
	f.wake()
}

// wake makes the watchers check the job's state.
func (f *feed) wake() {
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
func (g *Gateway) subscribe(j *job) (x *subscriber, leave func(), err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	// Reject an open job that no gateway has admitted, because the watcher would never receive any events.
	if !j.endedLocked() && g.jobs.get(j.ref) != j {
		return nil, nil, wire.Refuse(wire.Unavailable, "the job is still being admitted; try again")
	}
	x = &subscriber{queue: make(chan *wire.JobEvent, maxQueued)}
	j.feed.subscribers[x] = true
	wasSuspended := g.isSuspendedLocked(j)
	j.feed.watched = true
	if wasSuspended {
		g.scheduleLocked(j)
	}
	return x, func() {
		j.mu.Lock()
		delete(j.feed.subscribers, x)
		j.mu.Unlock()
	}, nil
}

// watch streams a job's past and future events until the job ends. It returns Unavailable when the job moves to another
// gateway, and the tenant then watches again.
func (g *Gateway) watch(ctx context.Context, c wire.Caller, q wire.WatchRequest, send func(wire.JobEvent) error) error {
	j, err := g.findCurrent(ctx, q.Job)
	if err != nil {
		return err
	}
	if to, remote := g.supervisorOf(j); remote {
		if !g.env.Mesh().MayHold(g.env.ID, j.signed.Value.Needs.Region) {
			return errMoving() // The task's output must not pass through this gateway.
		}
		return forward(ctx, g, c, to, wire.Watch, q, send)
	}
	x, leave, err := g.subscribe(j)
	if err != nil {
		return err
	}
	defer leave()
	return g.streamFeed(ctx, j, x, q.Output, send)
}

// streamFeed sends a subscriber the job's events from the first one on, with the tasks' output if output is set. It
// returns after the job's last event, or with an error if the job moves to another gateway.
func (g *Gateway) streamFeed(
	ctx context.Context, j *job, x *subscriber, output bool, send func(wire.JobEvent) error,
) error {
	stdout := stdoutCursor{job: j, send: send}
	sendQueued := func(e *wire.JobEvent) error {
		x.bytes.Add(-int64(len(e.Data)))
		switch {
		case e.Kind == wire.Said && !output:
			return nil
		case e.Stream == wire.Stdout && e.Shard == 0:
			return stdout.forward(*e)
		}
		return send(*e)
	}
	check := time.NewTicker(syncEvery)
	defer check.Stop()
	for i := 0; ; {
		j.mu.Lock()
		fresh, grown := j.feed.events[i:], j.feed.grown
		j.mu.Unlock()
		for len(fresh) > 0 && len(x.queue) > 0 { // send queued output first, so that it precedes later lifecycle events
			if err := sendQueued(<-x.queue); err != nil {
				return err
			}
		}
		for _, e := range fresh {
			i++
			if err := send(e); err != nil || e.Kind == wire.Ended {
				return err
			}
		}
		if _, remote := g.supervisorOf(j); remote {
			return errMoving()
		}
		if output && len(x.queue) == 0 {
			if err := stdout.catchUp(backlog.Max); err != nil {
				return err
			}
		}
		select {
		case e := <-x.queue:
			if err := sendQueued(e); err != nil {
				return err
			}
		case <-grown:
		case <-check.C:
			if !g.env.UpToDate() { // Another gateway may have taken over without this one's knowledge.
				return errMoving()
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
