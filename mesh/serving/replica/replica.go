package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/serving/apikey"
	"idlemesh/mesh/serving/catalogue"
	"idlemesh/mesh/wire"
)

type state int

const (
	starting state = iota
	answering
	stalled // its call is late or has failed
	stopping
)

const (
	maxLosses  = 5 // of replicas, with no token between, after which the request itself is suspected
	maxCall    = 10 * time.Minute
	maxFailing = time.Minute // of one call after another
	retryPause = 200 * time.Millisecond
)

// A replica is a job and the streams that it has. The pool's lock guards it.
type replica struct {
	service  *service
	model    *catalogue.Entry
	job      Job
	state    state
	draining bool
	streams  []*stream
	cancel   []uint64 // for the next call
	spent    apikey.Picocredits
	wake     chan struct{}
	end      context.CancelCauseFunc
	pace
}

// pace is how long calls take. Those that read prompts take far longer than those that only write.
type pace struct {
	steps            int
	reading, writing time.Duration // the slowest of late
	began            time.Time     // the call under way
	reads            bool          // likewise
}

// overdue is much sooner than the mesh gives a node up: to move streams in vain only repeats some work.
func (p *pace) overdue() bool {
	patience := 500*time.Millisecond + 3*p.writing
	if p.reads {
		patience = 2*time.Second + 3*max(p.reading, 16*p.writing)
	}
	return !p.began.IsZero() && time.Since(p.began) > patience
}

// learn asks for as many steps in a call as keep the device from waiting for the network.
func (p *pace) learn(took, roundTrip time.Duration) {
	slowest := &p.writing
	if p.reads {
		slowest = &p.reading
	}
	*slowest = max(took, *slowest-*slowest/256)
	if took < 5*roundTrip {
		p.steps = min(p.steps+1, 32)
	} else if took > 10*roundTrip {
		p.steps = max(p.steps/2, 1)
	}
}

func (r *replica) healthy() bool { return r.state == answering }

func (r *replica) late() bool { return r.state == stalled }

func (r *replica) current() bool { return r.healthy() && !r.draining && !r.outdated() }

func (r *replica) outdated() bool {
	return !r.model.Same(r.service.model) || time.Now().After(r.job.Renew) || r.spent.Amount() > r.job.Escrow/4*3
}

// run is a replica's life.
func (r *replica) run(ctx context.Context) {
	s, p := r.service, r.service.pool
	defer r.end(nil)
	job, err := p.launch(ctx, r.model, s.avoid(r.model))
	p.mu.Lock()
	if r.job = job; err == nil {
		r.state, s.trouble = answering, trouble{}
	} else if ctx.Err() == nil {
		s.failedLocked(r, err)
	}
	p.mu.Unlock()
	if err == nil {
		signal(p.wake)
		r.serve(ctx)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s.replicas = slices.DeleteFunc(s.replicas, func(x *replica) bool { return x == r })
	for _, st := range s.waiting {
		if r.draining { // they have waited for its room, and not in vain
			st.queued = time.Now()
		}
	}
}

func (r *replica) serve(ctx context.Context) {
	p := r.service.pool
	log := p.cfg.Log.With("model", r.model.Name, "node", r.job.Node.Short(), "job", r.job.Name)
	log.Info("replica answers")
	var watch sync.WaitGroup
	watch.Go(func() { r.end(r.job.Wait(ctx)) })
	r.end(r.drive(ctx))
	why := context.Cause(ctx)
	p.mu.Lock()
	r.state = stopping
	for len(r.streams) > 0 {
		st := r.streams[len(r.streams)-1]
		if st.losses++; st.losses < maxLosses {
			st.requeueLocked()
		} else {
			st.order.failLocked(fmt.Errorf("%d replicas in a row have ended under this request: %w", st.losses, why))
		}
	}
	p.mu.Unlock()
	signal(p.wake)
	watch.Wait()
	r.job.Stop()
	if errors.Is(why, context.Canceled) {
		why = errRetired
	}
	log.Info("replica has ended", "why", why)
}

// drive calls the module for as long as it has streams, until it is lost.
func (r *replica) drive(ctx context.Context) error {
	var failing time.Time
	for number := uint64(1); ctx.Err() == nil; number++ {
		call, asked := r.nextCall(protocol.Call{Number: number, Reset: !failing.IsZero()})
		if asked == nil {
			select {
			case <-r.wake:
			case <-ctx.Done():
			}
			continue
		}
		reply, err := r.call(ctx, call)
		switch r.settle(reply, asked, err); {
		case err == nil:
			failing = time.Time{}
		case !wire.Is(err, wire.Unavailable) || call.Reset && time.Since(failing) > maxFailing:
			return err
		default:
			failing = cmp.Or(failing, time.Now())
			delay.Sleep(ctx, retryPause)
		}
	}
	return nil
}

// nextCall returns the streams that the reply may be about too: nil if there is nothing to call for.
func (r *replica) nextCall(c protocol.Call) (protocol.Call, map[uint64]*stream) {
	r.service.pool.mu.Lock()
	defer r.service.pool.mu.Unlock()
	if len(r.streams)+len(r.cancel) == 0 && !c.Reset {
		return c, nil
	}
	c.Steps, c.Cancel, r.cancel, r.began, r.reads = r.steps, r.cancel, nil, time.Now(), false
	asked, size := map[uint64]*stream{}, 0
	for _, st := range r.streams {
		if st.sent = st.sent && !c.Reset; !st.sent && size+st.Size() <= protocol.MaxBytes {
			c.Start, size, st.sent, st.writes = append(c.Start, st.Start), size+st.Size(), true, false
		}
		asked[st.ID], r.reads = st, r.reads || !st.writes
	}
	return c, asked
}

func (r *replica) call(ctx context.Context, c protocol.Call) (protocol.Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, maxCall)
	defer cancel()
	b, err := r.job.Call(ctx, protocol.Encode(c))
	if err != nil {
		return protocol.Reply{}, err
	}
	reply, err := protocol.Decode[protocol.Reply](b)
	for _, ev := range reply.Events {
		if ev.Kind > protocol.TooLong || len(ev.Text) > 4<<10 || ev.Cached < 0 || ev.Seen > r.model.Context ||
			apikey.Price(record.Work(ev.Work), r.job.Rate).Amount() > r.job.Escrow {
			return reply, errors.New("its answer cannot be the module's")
		}
	}
	return reply, err
}

// settle passes on what a call has brought.
func (r *replica) settle(reply protocol.Reply, asked map[uint64]*stream, err error) {
	s := r.service
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	took, before := time.Since(r.began), len(r.streams)
	if r.began = (time.Time{}); r.state != stopping {
		r.state = answering
	}
	if err != nil {
		r.state = max(r.state, stalled)
		return
	}
	if len(asked) > 0 {
		r.learn(took, r.job.RoundTrip)
	}
	for _, ev := range reply.Events {
		cost := apikey.Price(record.Work(ev.Work), r.job.Rate)
		r.spent += cost
		if st := asked[ev.ID]; st != nil && st.ID == ev.ID {
			st.tellLocked(Event{Event: ev, Cost: cost, Model: r.model})
		}
	}
	if len(r.streams) < before {
		s.assignLocked()
	}
}
