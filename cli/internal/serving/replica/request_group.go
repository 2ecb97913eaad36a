package replica

import (
	"context"
	"slices"
	"time"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
)

// A RequestGroup is a set of requests from one owner that are admitted together and fail together.
type RequestGroup struct {
	service    *service
	model      string
	task       pipeline.Task // of the model when the group was admitted
	owner      string
	charge     func(apikey.Picocredits) error
	background bool
	began      time.Time
	notify     chan struct{}
	// The pool's lock guards the remaining fields.
	streams []*stream
	events  []Event
	err     error
}

// An Event reports progress on the request with the given Index in its group.
type Event struct {
	protocol.Event
	Index int
	Cost  apikey.Picocredits
	Model *catalogue.Entry // model version that produced the event
}

// A stream is one request and the tokens generated for it so far.
type stream struct {
	protocol.Start // the ID is new on each replica, and zero while the stream is queued

	group    *RequestGroup
	index    int
	adapter  int // that Request selects
	replica  *replica
	sent     bool // whether the current replica has received the request
	decoding bool // whether the current replica has produced a token
	// The version field is the model version that the stream must keep using. It is set at the stream's first token,
	// or when its group gets a slot.
	version  *catalogue.Entry
	seen     int // prompt tokens already charged
	seenHere int // prompt tokens that the current replica has reported
	queued   time.Time
	losses   int // replicas lost since the last token
	ended    bool
	price    apikey.RunningPrice

	fresh     bool      // whether the latest call is the first to carry the request
	heldUntil time.Time // until when the stream is suspected of a crash, and may not move
	probation int       // tokens that the stream must generate alone on a replica

	pixels   []byte // of the request's images
	uploaded int    // bytes of them and of the Start that the current replica has, until it has all
	unsent   []byte // the rest of a Start that travels in parts

	transfer  *transfer          // nil unless Request is a protocol.Task
	maxResult int                // bytes that the task's result may have
	charged   apikey.Picocredits // for that task so far
}

// Submit queues requests, or rejects them immediately. The charge callback is called for each piece of work before
// the corresponding event is delivered, and an error from the callback fails the group. The caller must close the
// group.
func (p *Pool) Submit(
	model, owner string, requests []protocol.Request, charge func(apikey.Picocredits) error,
) (*RequestGroup, error) {
	return p.SubmitAs(Caller{Owner: owner, Charge: charge}, model, requests)
}

// A Caller is the party that requests are queued for. Owner and Charge are the arguments of Submit.
type Caller struct {
	Owner  string
	Charge func(apikey.Picocredits) error
	// Background requests get only the slots that no other request wants. They have a queue of their own for each
	// owner, which holds Config.Queue requests, or enough to fill two replicas if that is more.
	Background bool
}

// SubmitAs is like Submit for any kind of caller.
func (p *Pool) SubmitAs(c Caller, model string, requests []protocol.Request) (*RequestGroup, error) {
	o := newRequestGroup(c)
	for _, r := range requests {
		r.Owner = c.Owner
		st := o.add(protocol.Encode(r))
		st.pixels = r.Pixels
		if len(r.Pixels) > protocol.MaxPixelBytes {
			return nil, ErrTooLarge
		}
		if err := checkPromptSize(p.known(model), st.Request); err != nil {
			return nil, err
		}
	}
	return p.admit(model, o)
}

func newRequestGroup(c Caller) *RequestGroup {
	return &RequestGroup{
		owner: c.Owner, charge: c.Charge, background: c.Background, began: time.Now(), notify: make(chan struct{}, 1),
	}
}

func (o *RequestGroup) add(request []byte) *stream {
	st := &stream{Request: request, group: o, index: len(o.streams), queued: o.began}
	o.streams = append(o.streams, st)
	return st
}

func (p *Pool) admit(model string, o *RequestGroup) (*RequestGroup, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, waiting := p.routes[model].service, 0
	o.model = model
	if s == nil {
		return nil, catalogue.ErrNotFound
	}
	o.task = s.model.Task()
	if len(o.streams) > 0 && (o.streams[0].transfer == nil) != (s.model.Pipeline == nil) {
		return nil, errReplaced
	}
	for _, st := range s.waiting {
		if st.share() == (share{o.owner, o.background}) {
			waiting++
		}
	}
	if waiting >= p.cfg.Queue && (!o.background || waiting >= 2*s.model.Batch) {
		return nil, ErrFull
	}
	o.service, s.waiting, s.used = s, append(s.waiting, o.streams...), o.began
	s.assignLocked()
	if len(s.waiting) > 0 {
		signal(p.wake)
	}
	return o, nil
}

// Next waits for events. It returns no events and no error if the idle channel fires first.
func (o *RequestGroup) Next(ctx context.Context, idle <-chan time.Time) ([]Event, error) {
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
		case <-o.notify:
		case <-idle:
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// Cancel ends the request with the given index and frees its slot.
func (o *RequestGroup) Cancel(index int) { o.cancel(o.streams[index]) }

// Close cancels all requests of the group.
func (o *RequestGroup) Close() { o.cancel(o.streams...) }

func (o *RequestGroup) cancel(streams ...*stream) {
	o.service.pool.mu.Lock()
	defer o.service.pool.mu.Unlock()
	o.endLocked(streams...)
	o.service.assignLocked()
}

func (o *RequestGroup) endLocked(streams ...*stream) {
	for _, st := range streams {
		st.ended = true
		st.leaveLocked()
	}
	o.service.waiting = slices.DeleteFunc(o.service.waiting, func(st *stream) bool { return st.ended })
}

func (o *RequestGroup) failLocked(err error) {
	if o.err == nil {
		o.err = err
		o.endLocked(o.streams...)
		signal(o.notify)
	}
}

// leaveLocked removes a stream from its replica, if it has one.
func (st *stream) leaveLocked() {
	if r := st.replica; r != nil {
		r.streams = slices.DeleteFunc(r.streams, func(x *stream) bool { return x == st })
		if st.sent || st.uploaded > 0 {
			r.cancel = append(r.cancel, st.ID)
			signal(r.wake)
		}
	}
	st.replica, st.sent, st.uploaded = nil, false, 0
}

// requeueLocked returns a stream to the front of the queue. Later events from its old replica are neither delivered
// nor charged.
func (st *stream) requeueLocked() {
	s := st.group.service
	st.leaveLocked()
	st.ID, st.queued, s.waiting = 0, time.Now(), slices.Insert(s.waiting, 0, st)
	s.pool.metrics.moves.WithLabelValues(s.model.Name).Inc()
}

// deliverLocked charges for an event and passes it to the stream's group.
func (st *stream) deliverLocked(ev Event) {
	o := st.group
	if st.transfer != nil {
		st.receiveLocked(ev)
		return
	}
	from := max(st.seenHere, ev.Cached)
	st.seenHere = ev.Seen
	switch {
	case ev.Kind == protocol.Read && ev.Seen <= st.seen: // Another replica has already prefilled these tokens.
		return
	case from < st.seen && st.seen < ev.Seen: // It has prefilled some of them, because its chunks ended elsewhere.
		ev.Cost = apikey.Picocredits(record.MulDiv(uint64(ev.Cost), uint64(ev.Seen-st.seen), uint64(ev.Seen-from)))
	case ev.Kind == protocol.TooLong && ev.Prompt == 0: // The module has not counted the tokens.
		ev.Prompt = protocol.EstimateTokens(st.Request)
	}
	if err := o.charge(ev.Cost); err != nil {
		o.failLocked(err)
	}
	o.service.pool.metrics.count(st, ev)
	if st.ended {
		return
	}
	st.seen, st.losses, ev.Index = max(st.seen, ev.Seen), 0, st.index
	o.events = append(o.events, ev)
	signal(o.notify)
	switch {
	case ev.Kind >= protocol.Stopped:
		st.sent = false
		o.endLocked(st)
	case ev.Kind == protocol.Wrote:
		st.Written, st.version, st.decoding = append(st.Written, ev.Token), st.replica.model, true
		if len(st.Written) > ev.Model.Context { // An honest replica has ended the stream by now.
			ev.Kind, ev.Cost = protocol.Cut, 0
			o.events = append(o.events, ev)
			o.endLocked(st)
		}
		st.serveProbationLocked()
	}
}
