package provider

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/backlog"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/provider/internal/journal"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// A leaseTable holds the running leases and the recently ended ones.
type leaseTable struct {
	all   map[record.Ref]*lease
	ended []record.Ref // ended leases, oldest first
	done  uint64       // number of leases ended since the provider started
	// This map holds the leases that were loaded from the journal after a restart. Each stays here until a gateway
	// asks to resume it.
	recovered map[record.Ref]journal.Entry
	evidence  map[record.Ref]record.Millis // blobs that keepers may download as dispute evidence, with expiry times
	states    map[record.Ref]stateGrant    // states that the node has reproduced for checks
}

// A lease is one run of a task. It streams events to its listeners and keeps its result for listeners that attach
// later. A second Start RPC for the same lease only adds a listener.
type lease struct {
	signed record.Signed[record.Lease]
	job    record.Signed[record.Job]
	cancel context.CancelCauseFunc
	began  record.Millis
	allotment
	savable    atomic.Bool          // the module will save a snapshot if it gets notice
	preemption chan time.Duration   // delivers a preemption notice: the time that the run has left
	requests   chan sandbox.Request // requests for a service task
	waiting    atomic.Int32         // number of unanswered requests
	delivered  record.Ref           // head of the chain of deliveries; only sandbox.Request.Answered uses it
	senders    requestSenders
	finish     chan struct{} // closed when the lease ends
	written    atomic.Uint64 // bytes of outputs and snapshots so far
	peerJoined chan struct{} // signals that another provider wants the same inputs
	// The inputs field holds the sizes of the blobs that peers may be granted. It is nil until the body is open.
	inputs atomic.Pointer[map[record.Ref]int64]

	mu         sync.Mutex
	supervisor supervisor
	feed       feed
	payment    payment
	result     result
	last       lastStep
}

// A result records how a lease ended, and whether the gateway has received the final event and the outputs.
type result struct {
	end         *wire.LeaseEvent
	err         error
	interrupted bool // the node ended the run early, for example by shutting down
	endedAt     record.Millis
	delivered   bool         // a listener has received the final event
	unsent      bool         // the gateway had no space for the outputs
	journaled   bool         // the receipt is in the journal
	outputs     []record.Ref // blobs that the tenant and the gateway may download
}

const (
	heartbeatInterval = 2 * time.Second
	progressInterval  = 50 * time.Millisecond // minimum time between progress events
	// deliveredTTL is how long an ended lease is kept after its result was delivered, in ms.
	deliveredTTL = 10 * 60_000
	// undeliveredTTL is how long an ended lease is kept if its result has not been delivered, in ms.
	undeliveredTTL = 24 * 3_600_000
	maxEnded       = 4096 // maximum number of ended leases kept
	// maxInline is the size in bytes of the largest manifest that is sent inline with the receipt. Larger manifests
	// are uploaded as blobs.
	maxInline = 1 << 20
	maxQueued = 256 // capacity of one listener's event queue
)

var (
	errStopped      = errors.New("stopped by the tenant")
	errShuttingDown = errors.New(wire.LostToShutdown)
)

// The start method handles the Start RPC. It runs a new lease, or attaches to a lease that is running or has ended.
// It streams progress events and then the receipt. The run continues if the caller disconnects.
func (p *Provider) start(
	ctx context.Context, c wire.Caller, q wire.StartRequest, send func(wire.LeaseEvent) error,
) error {
	l, err := p.lease(c, q)
	if err != nil {
		return err
	}
	events := make(chan *wire.LeaseEvent, maxQueued)
	l.mu.Lock()
	if l.result.end == nil && l.result.err == nil {
		l.feed.subscribers[events] = true
	}
	if l.feed.last != nil { // a late listener first gets the latest progress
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

// The lease method returns the existing run for the requested lease. If there is none, it validates the lease, which
// is untrusted input, and starts a run.
func (p *Provider) lease(c wire.Caller, q wire.StartRequest) (*lease, error) {
	ref, v := q.Lease.Ref(), q.Lease.Value
	p.mu.Lock()
	defer p.mu.Unlock()
	if l := p.leases.all[ref]; l != nil {
		return l, l.attach(c.ID, q.Epoch)
	}
	if n, known := p.leases.recovered[ref]; known {
		return p.resumeLocked(c, q, n)
	}
	bid := v.Bid.Ref()
	h := p.slots.reserved[bid]
	if err := p.validateLocked(q.Lease, h); err != nil {
		return nil, err
	}
	delete(p.slots.reserved, bid)
	return p.beginLocked(q.Lease, h.job, newSupervisor(c.ID, q.Epoch), h.allotment,
		func(ctx context.Context, l *lease) (wire.LeaseEvent, error) { return p.execute(ctx, l, q) }), nil
}

// beginLocked registers a lease and its allotment. It then runs the callback in a new goroutine.
func (p *Provider) beginLocked(
	signed record.Signed[record.Lease], job record.Signed[record.Job], gateway supervisor, a allotment,
	do func(context.Context, *lease) (wire.LeaseEvent, error),
) *lease {
	ctx, cancel := context.WithCancelCause(p.runCtx)
	l := &lease{
		signed: signed, job: job, cancel: cancel, allotment: a, payment: newPayment(signed), supervisor: gateway,
		preemption: make(chan time.Duration, 1), requests: make(chan sandbox.Request), peerJoined: make(chan struct{}, 1),
		feed: feed{subscribers: map[chan *wire.LeaseEvent]bool{}}, finish: make(chan struct{}), began: p.now(),
		last: newLastStep(),
	}
	p.leases.all[signed.Ref()] = l
	p.slots.running++
	p.slots.active[&l.allotment] = true
	for _, d := range p.devicesOf(a.devices) {
		d.running++
	}
	life := p.runCtx
	p.runs.Go(func() {
		p.runLease(ctx, l, do)
		if cancel(nil); l.result.end != nil && p.paysOnlyReceipts() {
			p.awaitSettlement(life, l)
		}
	})
	return l
}

// validateLocked returns an error if lease l must not run. It compares the lease with h, the slot that this provider
// set aside when it bid for the job.
func (p *Provider) validateLocked(l record.Signed[record.Lease], h slotReservation) error {
	v := l.Value
	switch {
	case v.Bid.By() != p.cfg.Key.ID():
		return wire.Refuse(wire.Denied, "start: the bid belongs to another node")
	case h.expires < p.now(): // h.expires is zero if no slot was set aside for the bid
		return wire.Refuse(wire.NotFound, "start: the bid has expired")
	case v.Job != h.job.Ref() || v.Bid.Value.Job != v.Job || v.Shard >= h.job.Value.Shards:
		return wire.Refuse(wire.Invalid, "start: the lease is for another job")
	case l.By() != h.job.By() && l.By() != h.gateway:
		return wire.Refuse(wire.Denied, "start: the lease is signed by neither the tenant nor the tenant's gateway")
	case v.Rate < v.Bid.Value.Device.Rate(v.Bid.Value.Ask):
		return wire.Refuse(wire.Invalid, "start: the lease's rate is below the price that the node bid")
	case v.Reserve == 0:
		return wire.Refuse(wire.Invalid, "start: the lease has no funds reserved")
	case p.runCtx == nil || p.runCtx.Err() != nil || p.closed:
		return lost(errShuttingDown)
	}
	return p.checkUsableLocked(h.devices)
}

// checkUsableLocked returns an error if a run must not start on the given devices.
func (p *Provider) checkUsableLocked(set record.DeviceSet) error {
	devices := p.devicesOf(set)
	if devices == nil {
		return lost(errors.New("the node no longer sells the device"))
	}
	for _, d := range devices {
		if d.state.State == policy.Reclaimed {
			return lost(fmt.Errorf("%w: %s", errReclaimed, d.state.Why))
		}
		if d.health.failure != "" {
			return lost(fmt.Errorf("%s: %s", wire.LostToFault, d.health.failure))
		}
	}
	return nil
}

// The lost function converts the error of an abandoned run to an RPC error. It uses the code Internal instead of
// Unavailable, so that the gateway does not retry the call.
func lost(err error) error { return wire.Refuse(wire.Internal, err.Error()) }

// cancelReason returns the error to report to the gateway for a run whose context was cancelled.
func cancelReason(ctx context.Context) error {
	if err := context.Cause(ctx); errors.Is(err, errReclaimed) || errors.Is(err, errLeaseNotLogged) ||
		errors.Is(err, errUnpaidWork) || err == errLeaseCut || err == errPreempted || err == errReserved {
		return err
	}
	return errShuttingDown
}

// runLease runs the lease's task and produces the receipt.
func (p *Provider) runLease(ctx context.Context, l *lease, do func(context.Context, *lease) (wire.LeaseEvent, error)) {
	log := p.cfg.Log.With("job", l.signed.Value.Job.JobID(), "shard", l.signed.Value.Shard)
	if len(p.devices) > 1 {
		log = log.With("gpu", p.names(l.devices))
	}
	log.Debug("lease begun", "rate", l.signed.Value.Rate)
	end, err := p.runChecked(ctx, l, do)
	l.logEnd(log, end, err)
	if err != nil {
		p.journalShutdown(ctx, l)
	}
	l.mu.Lock()
	l.result.err, l.result.endedAt = err, p.now()
	l.result.interrupted = err != nil && ctx.Err() != nil && context.Cause(ctx) != errStopped
	if err == nil {
		l.result.end = &end
	}
	l.feed.stdout = backlog.Log{}
	close(l.finish)
	l.mu.Unlock()
	l.senders.Lock()
	l.senders.verified = nil
	l.senders.Unlock()
	p.mu.Lock()
	p.leases.done++
	p.slots.running--
	if p.slots.advertisedFull { // A gateway believes that this node is full, so advertise the freed slot immediately
		p.advertiseSoon()
	}
	delete(p.slots.active, &l.allotment)
	for _, d := range p.devicesOf(l.devices) {
		if d.running--; err == nil && !d.health.suspect && d.health.checked > 0 { // The task was as good as a check.
			d.health.due = p.now() + checkEvery
		}
	}
	p.leases.ended = append(p.leases.ended, l.signed.Ref())
	p.dropOldMetricsLocked()
	if len(p.leases.ended) > maxEnded {
		delete(p.leases.all, p.leases.ended[0])
		p.leases.ended = p.leases.ended[1:]
	}
	p.mu.Unlock()
}

func (p *Provider) execute(ctx context.Context, l *lease, q wire.StartRequest) (wire.LeaseEvent, error) {
	begin := p.now()
	p.mu.Lock()
	life := p.runCtx
	p.mu.Unlock()
	body, err := p.openBody(q.Body, l.job)
	if err != nil {
		return wire.LeaseEvent{}, err
	}
	p.enter(l, wire.Staging)
	run, spec, err := p.stage(ctx, l, body, q)
	defer run.close()
	if err == nil {
		err = run.checkWorkload(body)
	}
	if err != nil && !errors.Is(err, taskspec.ErrBody) {
		return wire.LeaseEvent{}, lost(fmt.Errorf("stage: %w", err))
	}
	staged := p.now()
	p.enter(l, 0)
	res := sandbox.Result{End: sandbox.BadModule}
	if err != nil {
		res.Error = err.Error()
	} else if res, err = p.cfg.Pool.ExecuteOn(ctx, workerName(l.job), l.devices, spec, run); err != nil {
		failed, why := errors.As(err, new(*sandbox.DeviceError)), p.runFailed(l, err)
		run.senders.Wait() // wait for snapshot uploads, because a preempted run may still be sending its last one
		if failed && p.shouldWaive(life, run) {
			return p.waive(run, body, why)
		}
		return wire.LeaseEvent{}, lost(why)
	}
	p.enter(l, 0)
	p.recordClass(l.job, res.Usage)
	ran := p.now()
	if res.End == sandbox.Cancelled {
		run.awaitStop()
	}
	if res.End == sandbox.Cancelled && context.Cause(ctx) == errSpent {
		res.End, res.Error = sandbox.OverLimit, errSpent.Error()
	}
	var interrupted error
	if res.End == sandbox.Cancelled && !l.wasStopped(ctx) {
		run.senders.Wait() // A preempted run may still be sending its last snapshot.
		var interim bool
		if interim, interrupted = p.interruption(ctx, l); !interim {
			return wire.LeaseEvent{}, lost(interrupted)
		}
		var end context.CancelFunc
		life, end = context.WithTimeout(context.WithoutCancel(life), interimUpload)
		defer end()
	}
	sealed, err := p.manifest(run, l, res)
	if err != nil {
		return wire.LeaseEvent{}, lost(fmt.Errorf("manifest: %w", err))
	}
	if err := p.erasures.AddOutput(l.job, blob.Sum(sealed)); err != nil {
		return wire.LeaseEvent{}, lost(err)
	}
	r := p.receipt(l, run, body, res)
	r.Outputs = blob.Sum(sealed)
	r.Relaxed = isRelaxed(res) && (l.job.Value.HasEvidence() || p.meshLevel(life, l) >= record.LevelDevices)
	if r.Usage = run.billedUsage(res, body, interrupted); interrupted != nil {
		r.End = record.NodeLost
	}
	r.Started, r.Phases = begin, record.Phases{Stage: staged - begin, Run: ran - staged}
	// Deliver under the provider's context, not the run's, so that results are uploaded even if the tenant stopped
	// the run.
	end, err := p.deliver(life, l, r, run.refs(), sealed)
	if interrupted != nil {
		end.Text = interrupted.Error()
	} else if err == nil && res.End != sandbox.Exited {
		run.uploadLast(life) // The receipt is ready by now, so a slow upload cannot cost the node its pay.
	}
	return end, err
}

// logEnd logs that a lease has ended, with the amount paid through vouchers so far. It does not log the amount on the
// receipt, because that may never be paid if the gateway moved the task while this node was disconnected.
func (l *lease) logEnd(log *slog.Logger, end wire.LeaseEvent, err error) {
	l.mu.Lock()
	vouched := l.payment.claims.Paid.Amount
	l.mu.Unlock()
	if err != nil {
		log.Debug("lease ended without a receipt", "why", err, "vouched", vouched)
		return
	}
	r := end.Receipt.Value
	log.Debug("lease ended", "exit", r.ExitCode(), "end", r.End, "work", r.Usage.Work, "took", r.Phases.Run.Duration(),
		"vouched", vouched, "receipt", "to be settled")
}

func (l *lease) ended() bool {
	select {
	case <-l.finish:
		return true
	default:
		return false
	}
}

// The stop method ends a run. A request without a notice period is a cancellation by the tenant, who still pays for
// the work so far. A request with a notice period is a preemption.
func (p *Provider) stop(ctx context.Context, c wire.Caller, q wire.StopRequest) (wire.Ack, error) {
	l, err := p.leaseToStop(ctx, c, q.Lease)
	if err != nil {
		return wire.Ack{}, err
	}
	if q.Notice > 0 {
		l.preempt(min(q.Notice.Duration(), maxNotice))
	} else {
		l.stopAfterStep(p.now())
	}
	return wire.Ack{}, nil
}

// leaseToStop returns a lease whose run the caller may end.
func (p *Provider) leaseToStop(ctx context.Context, c wire.Caller, ref record.Ref) (*lease, error) {
	p.mu.Lock()
	l := p.leases.all[ref]
	p.mu.Unlock()
	if l == nil {
		return nil, wire.Refuse(wire.NotFound, "stop: this node has no such lease")
	}
	if !p.mayStop(ctx, c.ID, l) {
		return nil, wire.Refuse(wire.Denied, "stop: the lease belongs to another gateway")
	}
	return l, nil
}

// pruneLeases drops ended leases and recovered journal entries that have expired.
func (p *Provider) pruneLeases() {
	now := p.now()
	p.mu.Lock()
	defer p.mu.Unlock()
	for ref, l := range p.leases.all {
		if l.ended() && l.expiry() < now {
			delete(p.leases.all, ref)
		}
	}
	for ref, n := range p.leases.recovered {
		if n.At+undeliveredTTL < now {
			delete(p.leases.recovered, ref)
		}
	}
	maps.DeleteFunc(p.leases.states, func(_ record.Ref, g stateGrant) bool { return g.until < now })
}

// expiry returns the time until which an ended lease is kept.
func (l *lease) expiry() record.Millis {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.result.delivered && !l.result.unsent {
		return l.result.endedAt + deliveredTTL
	}
	return l.result.endedAt + undeliveredTTL
}

// MayRead reports whether a peer may download a blob. Tenants and gateways may download the outputs of their own
// leases, and keepers may download dispute evidence.
func (p *Provider) MayRead(peer record.NodeID, ref record.Ref) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if g, ok := p.leases.states[ref]; ok && g.gateway == peer || p.isEvidenceForLocked(peer, ref) {
		return true
	}
	for _, n := range p.leases.recovered {
		if isParty(peer, n.Job, n.Lease) && n.Receipt != nil &&
			(n.Receipt.Outputs == ref || slices.Contains(n.Outputs, ref)) {
			return true
		}
	}
	for _, l := range p.leases.all {
		if !isParty(peer, l.job, l.signed) {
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
