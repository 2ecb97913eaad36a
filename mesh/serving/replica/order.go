package replica

import (
	"context"
	"slices"
	"time"

	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/serving/apikey"
	"idlemesh/mesh/serving/catalogue"
)

// An Order is requests of one owner that are admitted together, and fail together.
type Order struct {
	service *service
	owner   string
	charge  func(apikey.Picocredits) error
	began   time.Time
	news    chan struct{}
	// The pool's lock guards the rest.
	streams []*stream
	events  []Event
	err     error
}

// An Event is a step of the answer to one of an order's requests.
type Event struct {
	protocol.Event
	Index int
	Cost  apikey.Picocredits
	Model *catalogue.Entry // the version that answers
}

// A stream is one request and its answer so far.
type stream struct {
	protocol.Start // its ID is new on each replica, and zero between two

	order   *Order
	index   int
	replica *replica
	sent    bool             // to that replica
	writes  bool             // has had a token from it
	version *catalogue.Entry // once it has a token, or one of several in its order has a place
	seen    int              // tokens of the prompt that are paid
	queued  time.Time
	losses  int // of replicas since its last token
	ended   bool
}

// Ask queues requests, or refuses them at once. charge is called for all work before its event is
// told; its error fails the order. Close the order.
func (p *Pool) Ask(model, owner string, requests []protocol.Request, charge func(apikey.Picocredits) error) (*Order, error) {
	o := &Order{owner: owner, charge: charge, began: time.Now(), news: make(chan struct{}, 1)}
	for i, r := range requests {
		r.Owner = owner
		st := &stream{Start: protocol.Start{Request: protocol.Encode(r)}, order: o, index: i, queued: o.began}
		if o.streams = append(o.streams, st); st.Size() > MaxRequest {
			return nil, ErrTooLarge
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s, waiting := p.services[model], 0
	if s == nil || s.removed {
		return nil, catalogue.ErrNotFound
	}
	for _, st := range s.waiting {
		if st.order.owner == owner {
			waiting++
		}
	}
	if waiting >= p.cfg.Queue {
		return nil, ErrFull
	}
	o.service, s.waiting, s.used = s, append(s.waiting, o.streams...), o.began
	if s.assignLocked(); len(s.waiting) > 0 {
		signal(p.wake)
	}
	return o, nil
}

// MaxRequest bounds a request in bytes. The rest of a call is for the tokens of its answer, should it move.
const MaxRequest = 192 << 10

// Next waits for events, but returns none once idle has fired.
func (o *Order) Next(ctx context.Context, idle <-chan time.Time) ([]Event, error) {
	for mu := &o.service.pool.mu; ; {
		mu.Lock()
		events, err := o.events, o.err
		o.events = nil
		mu.Unlock()
		if len(events) > 0 {
			return events, nil
		} else if err != nil {
			return nil, err
		}
		select {
		case <-o.news:
		case <-idle:
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// Cancel ends one answer and frees its place.
func (o *Order) Cancel(index int) { o.cancel(o.streams[index]) }

// Close ends all.
func (o *Order) Close() { o.cancel(o.streams...) }

func (o *Order) cancel(streams ...*stream) {
	o.service.pool.mu.Lock()
	defer o.service.pool.mu.Unlock()
	o.endLocked(streams...)
	o.service.assignLocked()
}

func (o *Order) endLocked(streams ...*stream) {
	for _, st := range streams {
		st.ended = true
		st.leaveLocked()
	}
	o.service.waiting = slices.DeleteFunc(o.service.waiting, func(st *stream) bool { return st.ended })
}

func (o *Order) failLocked(err error) {
	if o.err == nil {
		o.err = err
		o.endLocked(o.streams...)
		signal(o.news)
	}
}

// leaveLocked takes a stream from its replica, if it has one.
func (st *stream) leaveLocked() {
	if r := st.replica; r != nil {
		r.streams = slices.DeleteFunc(r.streams, func(x *stream) bool { return x == st })
		if st.sent {
			r.cancel = append(r.cancel, st.ID)
			signal(r.wake)
		}
	}
	st.replica, st.sent = nil, false
}

// requeueLocked lets a stream go on elsewhere. What its replica still says of it is neither told nor charged.
func (st *stream) requeueLocked() {
	s := st.order.service
	st.leaveLocked()
	st.ID, st.queued, s.waiting = 0, time.Now(), slices.Insert(s.waiting, 0, st)
	s.pool.metrics.moves.WithLabelValues(s.model.Name).Inc()
}

// tellLocked charges for an event and passes it on.
func (st *stream) tellLocked(ev Event) {
	o := st.order
	if ev.Kind == protocol.Read && ev.Seen <= st.seen { // was read on another replica before
		return
	}
	if err := o.charge(ev.Cost); err != nil {
		o.failLocked(err)
	}
	if o.service.pool.metrics.count(st, ev); st.ended {
		return
	}
	st.seen, st.losses, ev.Index = max(st.seen, ev.Seen), 0, st.index
	o.events = append(o.events, ev)
	signal(o.news)
	switch {
	case ev.Kind >= protocol.Stopped:
		st.sent = false
		o.endLocked(st)
	case ev.Kind == protocol.Wrote:
		st.Written, st.version, st.writes = append(st.Written, ev.Token), ev.Model, true
		if st.Size() > protocol.MaxBytes || len(st.Written) > ev.Model.Context { // it could not move any more
			ev.Kind, ev.Cost = protocol.Cut, 0
			o.events = append(o.events, ev)
			o.endLocked(st)
		}
	}
}
