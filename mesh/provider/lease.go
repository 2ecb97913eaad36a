package provider

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// A leaseTable has the leases that run, and those that have ended for a while.
type leaseTable struct {
	all   map[record.Ref]*lease
	ended []record.Ref                 // the first to end in front
	done  uint64                       // since the start
	notes map[record.Ref]note          // of leases from before a restart, as yet unasked for
	shown map[record.Ref]record.Millis // blobs that keepers may judge by, until then
}

// A lease is one run: its events go to whoever listens, its end is kept for those
// who come later. Starting it twice is listening to it twice.
type lease struct {
	signed   record.Signed[record.Lease]
	job      record.Signed[record.Job]
	cancel   context.CancelCauseFunc
	vram     uint64               // bytes of the device's that it has; on a processor zero is all
	parting  chan time.Duration   // that the run may still have here
	requests chan sandbox.Request // to a service
	waiting  atomic.Int32         // requests without an answer
	finish   chan struct{}        // closed at the end

	mu      sync.Mutex
	feed    feed
	payment payment
	result  result
}

// A result is how a lease has ended, and how far that has been handed over.
type result struct {
	end     *wire.LeaseEvent
	err     error
	left    bool // the node closed before the end
	endedAt record.Millis
	told    bool         // somebody has heard the end
	unsent  bool         // the gateway had no room for the outputs
	noted   bool         // its receipt is in the journal
	outputs []record.Ref // that tenant and gateway may fetch
}

const (
	beatEvery        = 2 * time.Second
	progressInterval = 50 * time.Millisecond // between two tellings of progress
	keepFor          = 10 * 60_000           // milliseconds that a lease whose end was told answers
	keepUntold       = 24 * 3_600_000        // milliseconds that one answers whose gateway is away
	maxEnded         = 4096                  // ended leases that answer
	maxInline        = 1 << 20               // bytes of a manifest that comes with its receipt; a larger one goes like an output
	maxQueued        = 256                   // events that wait for one listener
)

var (
	errStopped = errors.New("stopped by the tenant")
	errClosing = errors.New(wire.LostToShutdown)
)

// start runs a lease, or joins it when it runs or has run, and answers with its
// progress and, last, the receipt. The run goes on when the listener leaves.
func (p *Provider) start(ctx context.Context, c wire.Caller, q wire.StartRequest, send func(wire.LeaseEvent) error) error {
	l, err := p.lease(c, q)
	if err != nil {
		return err
	}
	events := make(chan *wire.LeaseEvent, maxQueued)
	l.mu.Lock()
	if l.result.end == nil && l.result.err == nil {
		l.feed.subscribers[events] = true
	}
	if l.feed.last != nil { // for who comes late
		events <- l.feed.last
	}
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		delete(l.feed.subscribers, events)
		l.mu.Unlock()
	}()
	err = l.relay(ctx, events, send)
	if err != nil && !l.ended() {
		p.advertiseSoon()
	}
	return err
}

// lease finds the run of a lease, or begins it after the checks that a stranger's
// paper needs.
func (p *Provider) lease(c wire.Caller, q wire.StartRequest) (*lease, error) {
	ref, v := q.Lease.Ref(), q.Lease.Value
	p.mu.Lock()
	defer p.mu.Unlock()
	if l := p.leases.all[ref]; l != nil {
		if !serves(c.ID, l.job, l.signed) {
			return nil, wire.Refuse(wire.Denied, "start: another gateway's lease")
		}
		return l, nil
	}
	if n, known := p.leases.notes[ref]; known {
		return p.resumeLocked(c, q, n)
	}
	bid := v.Bid.Ref()
	h := p.slots.reserved[bid]
	if err := p.refuseLocked(q.Lease, h); err != nil {
		return nil, err
	}
	delete(p.slots.reserved, bid)
	return p.beginLocked(q.Lease, h.job, h.vram, func(ctx context.Context, l *lease) (wire.LeaseEvent, error) {
		return p.work(ctx, l, q, c.ID)
	}), nil
}

// beginLocked lets a lease, with so many bytes of the device's memory, be carried out by do.
func (p *Provider) beginLocked(signed record.Signed[record.Lease], job record.Signed[record.Job], vram uint64, do func(context.Context, *lease) (wire.LeaseEvent, error)) *lease {
	ctx, cancel := context.WithCancelCause(p.life)
	l := &lease{signed: signed, job: job, cancel: cancel, vram: vram, payment: newPayment(signed), parting: make(chan time.Duration, 1), requests: make(chan sandbox.Request), feed: feed{subscribers: map[chan *wire.LeaseEvent]bool{}}, finish: make(chan struct{})}
	p.leases.all[signed.Ref()] = l
	p.slots.running++
	p.slots.vram += l.vram
	p.runs.Go(func() {
		defer cancel(nil)
		p.runLease(ctx, l, do)
	})
	return l
}

// refuseLocked says why a lease of a held bid is not run.
func (p *Provider) refuseLocked(l record.Signed[record.Lease], h slotReservation) error {
	v := l.Value
	switch {
	case v.Bid.By() != p.cfg.Key.ID():
		return wire.Refuse(wire.Denied, "start: the bid is another node's")
	case h.expires < p.now(): // zero when there is none
		return wire.Refuse(wire.NotFound, "start: the bid has expired")
	case v.Job != h.job.Ref() || v.Bid.Value.Job != v.Job || v.Shard >= h.job.Value.Shards:
		return wire.Refuse(wire.Invalid, "start: the lease is for another job")
	case l.By() != h.job.By() && l.By() != h.gateway:
		return wire.Refuse(wire.Denied, "start: signed by neither the tenant nor its delegate")
	case v.Rate < v.Bid.Value.Device.Rate(v.Bid.Value.Ask):
		return wire.Refuse(wire.Invalid, "start: the rate is below the bid's ask")
	case v.Reserve == 0:
		return wire.Refuse(wire.Invalid, "start: the lease reserves nothing to pay from")
	case p.life == nil || p.life.Err() != nil || p.closed:
		return lost(errClosing)
	case p.owner.claim.State == policy.Reclaimed:
		return lost(fmt.Errorf("%w: %s", errReclaimed, p.owner.claim.Why))
	}
	return nil
}

// lost is what listeners hear of a run that the node lost. After Unavailable a gateway
// would ask again; this is for good.
func lost(err error) error { return wire.Refuse(wire.Internal, err.Error()) }

// gone is why a run's context ended, in words for the gateway.
func gone(ctx context.Context) error {
	if err := context.Cause(ctx); errors.Is(err, errReclaimed) || errors.Is(err, errUnpaid) || errors.Is(err, errOwed) || err == errPreempted || err == errReserved {
		return err
	}
	return errClosing
}

// runLease runs the lease to its receipt.
func (p *Provider) runLease(ctx context.Context, l *lease, do func(context.Context, *lease) (wire.LeaseEvent, error)) {
	log := p.cfg.Log.With("job", l.signed.Value.Job.JobID(), "shard", l.signed.Value.Shard)
	log.Debug("lease begun", "rate", l.signed.Value.Rate)
	end, err := p.runChecked(ctx, l, do)
	l.logEnd(log, end, err)
	if err != nil {
		p.leave(ctx, l)
	}
	l.mu.Lock()
	l.result.err, l.result.endedAt = err, p.now()
	l.result.left = err != nil && ctx.Err() != nil && context.Cause(ctx) != errStopped
	if err == nil {
		l.result.end = &end
	}
	close(l.finish)
	l.mu.Unlock()
	p.mu.Lock()
	p.leases.done++
	p.slots.running--
	if p.slots.saidFull { // gateways would believe it until the next advert
		p.advertiseSoon()
	}
	p.slots.vram -= l.vram
	p.leases.ended = append(p.leases.ended, l.signed.Ref())
	if len(p.leases.ended) > maxEnded {
		delete(p.leases.all, p.leases.ended[0])
		p.leases.ended = p.leases.ended[1:]
	}
	p.mu.Unlock()
}

func (p *Provider) work(ctx context.Context, l *lease, q wire.StartRequest, gateway record.NodeID) (wire.LeaseEvent, error) {
	begin := p.now()
	p.mu.Lock()
	life := p.life
	p.mu.Unlock()
	body, err := p.open(q.Body, l.job)
	if err != nil {
		return wire.LeaseEvent{}, err
	}
	run, spec, err := p.stage(ctx, l, body, q, gateway)
	defer run.close()
	if err != nil && !errors.Is(err, errBody) {
		return wire.LeaseEvent{}, lost(fmt.Errorf("stage: %w", err))
	}
	staged := p.now()
	res := sandbox.Result{End: sandbox.BadModule}
	if err != nil {
		res.Error = err.Error()
	} else if res, err = p.cfg.Pool.Execute(ctx, l.job.By().String(), spec, run); err != nil {
		run.senders.Wait() // it may have left, and what was saved last is on its way
		return wire.LeaseEvent{}, lost(fmt.Errorf("run: %w", err))
	}
	if res.End == sandbox.Cancelled && context.Cause(ctx) == errSpent {
		res.End, res.Error = sandbox.OverLimit, errSpent.Error()
	}
	if res.End == sandbox.Cancelled && context.Cause(ctx) != errStopped {
		return wire.LeaseEvent{}, lost(gone(ctx))
	}
	ran := p.now()
	sealed, err := p.manifest(run, l, gateway, res)
	if err != nil {
		return wire.LeaseEvent{}, lost(fmt.Errorf("manifest: %w", err))
	}
	r := p.receipt(l, run, body, res)
	r.Outputs = blob.Sum(sealed)
	r.Started, r.Phases = begin, record.Phases{Stage: staged - begin, Run: ran - staged}
	// What was done is handed over even when the tenant has stopped it.
	return p.deliver(life, l, gateway, r, run.refs(), sealed)
}

// logEnd names no money but what the payer has signed for. Whether a receipt brings more, the
// ledger alone says: the task may have gone to another node while this one was cut off.
func (l *lease) logEnd(log *slog.Logger, end wire.LeaseEvent, err error) {
	l.mu.Lock()
	vouched := l.payment.claims.Paid.Amount
	l.mu.Unlock()
	if err != nil {
		log.Debug("lease ended without a receipt", "why", err, "vouched", vouched)
		return
	}
	r := end.Receipt.Value
	log.Debug("lease ended", "exit", r.ExitCode(), "end", r.End, "work", r.Usage.Work, "took", r.Phases.Run.Duration(), "vouched", vouched, "receipt", "to be settled")
}

func (l *lease) ended() bool {
	select {
	case <-l.finish:
		return true
	default:
		return false
	}
}

// stop ends a run for the tenant's sake, and what it has done is paid; or, with a notice, for that
// of another task.
func (p *Provider) stop(ctx context.Context, c wire.Caller, q wire.StopRequest) (wire.Ack, error) {
	p.mu.Lock()
	l := p.leases.all[q.Lease]
	p.mu.Unlock()
	if l == nil {
		return wire.Ack{}, wire.Refuse(wire.NotFound, "stop: no such lease here")
	}
	if l.signed.By() != c.ID && !p.leads(ctx, c.ID, l.job) {
		return wire.Ack{}, wire.Refuse(wire.Denied, "stop: another gateway's lease")
	}
	if q.Notice > 0 {
		l.makeRoom(min(q.Notice.Duration(), longestNotice))
	} else {
		l.cancel(errStopped)
	}
	return wire.Ack{}, nil
}

// forget drops leases that ended long ago.
func (p *Provider) forget() {
	now := p.now()
	p.mu.Lock()
	defer p.mu.Unlock()
	for ref, l := range p.leases.all {
		if l.ended() && l.until() < now {
			delete(p.leases.all, ref)
		}
	}
	for ref, n := range p.leases.notes {
		if n.At+keepUntold < now {
			delete(p.leases.notes, ref)
		}
	}
}

// until is how long a lease that has ended answers.
func (l *lease) until() record.Millis {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.result.told && !l.result.unsent {
		return l.result.endedAt + keepFor
	}
	return l.result.endedAt + keepUntold
}

// MayRead reports whether a peer may fetch a blob: the outputs of its own job's
// leases, as tenant or gateway.
func (p *Provider) MayRead(peer record.NodeID, ref record.Ref) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.showsLocked(peer, ref) {
		return true
	}
	for _, n := range p.leases.notes {
		if serves(peer, n.Job, n.Lease) && n.Receipt != nil && (n.Receipt.Outputs == ref || slices.Contains(n.Outputs, ref)) {
			return true
		}
	}
	for _, l := range p.leases.all {
		if !serves(peer, l.job, l.signed) {
			continue
		}
		l.mu.Lock()
		mine := slices.Contains(l.result.outputs, ref)
		l.mu.Unlock()
		if mine {
			return true
		}
	}
	return false
}

// serves reports whether a party may have what a lease left: the job's tenant, the gateway
// that it named, and the one that signed the lease.
func serves(peer record.NodeID, job record.Signed[record.Job], lease record.Signed[record.Lease]) bool {
	return peer == job.By() || peer == job.Value.Delegate || peer == lease.By()
}
