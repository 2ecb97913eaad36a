package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

type state int

const (
	starting state = iota
	serving
	stalled // the latest call is overdue or has failed
	stopping
)

const (
	// maxLosses is how many replicas in a row may fail while running the same stream, without producing a token for
	// it. Beyond that, the stream's request is assumed to take down their nodes.
	maxLosses  = 5
	maxCall    = 10 * time.Minute
	maxFailing = time.Minute // how long consecutive calls may fail before the replica is given up
	retryPause = 200 * time.Millisecond
	// tokenizeTimePerByte allows half a minute for a MiB, for a slow CPU.
	tokenizeTimePerByte = 30 * time.Microsecond
	// maxTraced is the traffic in bytes after which a language model's replica is replaced. A check cannot pass a trace
	// of more than half of trace.Max on its parts, because it may be full.
	maxTraced = trace.Max / 8 * 3
)

var errInvalidReply = errors.New("the replica sent an invalid reply")

// A replica is a running job and the streams assigned to it. The pool's lock guards it.
type replica struct {
	service  *service
	model    *catalogue.Entry
	job      Job
	state    state
	draining bool
	lastBusy time.Time // when it was last loading or had a stream
	streams  []*stream
	suspects []*stream // of the failure of the latest calls
	cancel   []uint64  // stream IDs to cancel in the next call
	spent    apikey.Picocredits
	traced   atomic.Int64 // bytes of calls and replies, which fill the job's trace
	wake     chan struct{}
	end      context.CancelCauseFunc
	callTiming
}

// callTiming tracks how long calls take. Prefill and decode are tracked separately, because prefill takes far longer.
type callTiming struct {
	steps                         int
	slowestPrefill, slowestDecode time.Duration // slowest recent call of each kind
	began                         time.Time     // start of the call in progress
	prefilling                    bool          // whether the call in progress includes prefill
	runsTasks                     bool          // whether calls run whole tasks, which count as prefill
	generatesImages               bool          // whether calls run steps of a diffusion pipeline
	uploading, encodesImages      bool          // whether the call in progress carries parts, or may run a tower
	promptBytes                   int           // size of the requests that the call in progress starts
}

// The overdue method reports whether the current call is taking too long. Its timeout is much shorter than the mesh's
// timeout for a lost node. That is safe, because an unnecessary failover only repeats some work.
func (p *callTiming) overdue() bool {
	timeout := 500*time.Millisecond + 3*p.slowestDecode
	if p.prefilling {
		timeout = 2*time.Second + 3*max(p.slowestPrefill, 16*p.slowestDecode)
	}
	// Past calls say little here, because one may be for a word and the next for images.
	if p.runsTasks || p.encodesImages || p.uploading {
		timeout += 8 * time.Second
	}
	// The module tokenizes a whole prompt in the call that starts it.
	timeout += time.Duration(p.promptBytes) * tokenizeTimePerByte
	// A call may load gigabytes of weights, and a failover repeats the whole image.
	if p.generatesImages {
		timeout += time.Minute
	}
	return !p.began.IsZero() && time.Since(p.began) > timeout
}

// The observe method records how long a call took. It also adjusts the number of steps per call, so that the device
// spends little time waiting for the network.
func (p *callTiming) observe(took, roundTrip time.Duration) {
	slowest := &p.slowestDecode
	if p.prefilling {
		slowest = &p.slowestPrefill
	}
	*slowest = max(took, *slowest-*slowest/256)
	if took < 5*roundTrip && !p.uploading {
		p.steps = min(p.steps+1, 32)
	} else if took > 10*roundTrip {
		p.steps = max(p.steps/2, 1)
	}
}

func (r *replica) loading() bool { return r.state == starting }

func (r *replica) healthy() bool { return r.state == serving }

func (r *replica) late() bool { return r.state == stalled }

func (r *replica) current() bool { return r.healthy() && !r.draining && !r.outdated() }

func (r *replica) outdated() bool {
	return !r.model.Same(r.service.model) || time.Now().After(r.job.Renew) || r.spent.Amount() > r.job.Escrow/4*3 ||
		!r.runsTasks && r.traced.Load() > maxTraced
}

// run launches the replica, serves until it ends, and removes it from its service.
func (r *replica) run(ctx context.Context) {
	s, p := r.service, r.service.pool
	defer r.end(nil)
	job, err := p.launch(ctx, r.model, s.avoid(r.model))
	p.mu.Lock()
	r.job = job
	if err == nil {
		r.state, s.lastStartError = serving, startError{}
		s.lastStarted = r.model
		r.traced.Store(job.traced)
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
		// The queued streams were waiting for this replica to free its memory, so restart their timeout now.
		if r.draining {
			st.queued = time.Now()
		}
	}
}

func (r *replica) serve(ctx context.Context) {
	p := r.service.pool
	log := p.cfg.Log.With("model", r.model.Name, "node", r.job.Node.Short(), "job", r.job.Name)
	log.Info("replica ready")
	var watch sync.WaitGroup
	watch.Go(func() { r.end(r.job.Wait(ctx)) })
	drive := r.drive
	if r.job.lender != "" {
		drive = r.driveBorrowed
	}
	err := drive(ctx)
	r.awaitVerdict(ctx)
	r.end(err)
	why := context.Cause(ctx)
	p.mu.Lock()
	r.state = stopping
	r.blameLocked(why)
	for len(r.streams) > 0 {
		st := r.streams[len(r.streams)-1]
		if st.losses++; st.losses < maxLosses {
			st.requeueLocked()
		} else {
			st.group.failLocked(fmt.Errorf("%d consecutive replicas failed while running this request: %w",
				st.losses, why))
		}
	}
	p.mu.Unlock()
	signal(p.wake)
	watch.Wait()
	r.job.Stop()
	if errors.Is(why, context.Canceled) {
		why = errRetired
	}
	log.Info("replica stopped", "why", why)
}

// drive calls the module whenever the replica has streams, until the replica fails or ctx is cancelled.
func (r *replica) drive(ctx context.Context) error {
	var failing time.Time
	for number := r.job.lastCall + 1; ctx.Err() == nil; number++ {
		call, asked := r.nextCall(protocol.Call{Number: number, Reset: !failing.IsZero()})
		if asked == nil {
			select {
			case <-r.wake:
			case <-ctx.Done():
			}
			continue
		}
		reply, err := r.call(ctx, call)
		r.handleReply(reply, asked, err)
		switch {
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

// nextCall builds the next call to the module and returns the streams that the reply may refer to. The map is nil if
// there is nothing to do.
func (r *replica) nextCall(c protocol.Call) (protocol.Call, map[uint64]*stream) {
	r.service.pool.mu.Lock()
	defer r.service.pool.mu.Unlock()
	if len(r.streams)+len(r.cancel) == 0 && !c.Reset {
		return c, nil
	}
	c.Steps, c.Cancel, r.cancel, r.began, r.prefilling = r.steps, r.cancel, nil, time.Now(), false
	r.promptBytes = 0
	asked, size := map[uint64]*stream{}, 0
	for _, st := range r.streams {
		st.fresh = !st.sent
		st.sent = st.sent && !c.Reset
		if st.transfer != nil {
			if part, ok := st.nextPart(protocol.MaxBytes - size); ok {
				c.Start, size = append(c.Start, part), size+part.Size()
			}
		} else if !st.sent && len(st.pixels) == 0 && size+st.Size() <= protocol.MaxBytes {
			c.Start, size = append(c.Start, st.Start), size+st.Size()
			r.markSent(st)
		}
		asked[st.ID], r.prefilling = st, r.prefilling || !st.decoding
	}
	r.addUploads(&c, size)
	return c, asked
}

func (r *replica) call(ctx context.Context, c protocol.Call) (protocol.Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, maxCall)
	defer cancel()
	request := protocol.Encode(c)
	b, err := r.job.Call(ctx, request)
	r.traced.Add(int64(len(request) + len(b)))
	if err != nil {
		return protocol.Reply{}, err
	}
	reply, err := protocol.Decode[protocol.Reply](b)
	for _, ev := range reply.Events {
		isResult := r.runsTasks && (ev.Kind == protocol.Read || ev.Kind == protocol.Stopped)
		if ev.Kind > protocol.TooLong || len(ev.Text) > 4<<10 && !isResult || ev.Cached < 0 ||
			ev.Seen > r.model.Context || apikey.Price(record.Work(ev.Work), r.job.Rate).Amount() > r.job.Escrow {
			return reply, errInvalidReply
		}
	}
	return reply, err
}

// handleReply updates the replica's health and delivers the events of a reply.
func (r *replica) handleReply(reply protocol.Reply, asked map[uint64]*stream, err error) {
	s := r.service
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	took, before := time.Since(r.began), len(r.streams)
	r.began = time.Time{}
	if r.state != stopping {
		r.state = serving
	}
	if err != nil {
		r.state = max(r.state, stalled)
		r.suspectLocked(asked)
		return
	}
	r.acquitLocked()
	if len(asked) > 0 {
		r.observe(took, r.job.currentRoundTrip())
	}
	for _, ev := range reply.Events {
		work := record.Work(ev.Work)
		r.spent += apikey.Price(work, r.job.Rate)
		if st := asked[ev.ID]; st != nil && st.ID == ev.ID {
			st.deliverLocked(Event{Event: ev, Cost: st.price.Add(work, r.job.Rate), Model: st.modelIn(r.model)})
		}
	}
	if len(r.streams) < before {
		s.assignLocked()
	}
}
