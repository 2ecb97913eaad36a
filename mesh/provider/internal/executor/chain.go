package executor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
)

// A durable service's run is paid in a chain of leases. Each snapshot ends one: the node uploads the snapshot and the
// trace that leads to it, signs a receipt, and waits for the renewal. The service goes on meanwhile, and the node then
// forgets the calls up to that snapshot. This file keeps the state of the chain, and handover.go signs its receipts.

// A chain is the sequence of leases under which one run of a durable service goes on. Each snapshot ends a lease, and
// the gateway renews it with the next. The chain holds what the run has done since its current lease began.
type chain struct {
	run *run
	// ctx ends interimUpload later than the run's context, so that a run whose device is reclaimed can still hand over
	// its last snapshot.
	ctx     context.Context
	cancel  context.CancelFunc
	sending sync.WaitGroup
	added   chan struct{} // signals that there is a new latest

	// Only the sandbox's calls use these fields, which hold the request that the worker has read last.
	request      *taskspec.Files
	openedDigest trace.Digest

	mu      sync.Mutex
	lease   record.Ref    // the signed lease to which the following fields belong
	origin  savedState    // the snapshot from which that lease began
	latest  *savedState   // the newest snapshot whose handover has not begun, or nil
	isSent  chan struct{} // closed once every snapshot's lease is renewed; nil if none is waiting
	events  []byte        // of the trace since origin
	dropped int           // bytes of the run's earlier events, which have been discarded
}

// A savedState is a snapshot of the run.
type savedState struct {
	record.Snapshot
	used    sandbox.Usage // by this run
	trace   *trace.State  // nil for an unchecked job
	events  int           // bytes of the run's events up to the snapshot
	at      record.Millis
	others  []record.Ref // the blobs that its handover has uploaded with it
	release func()       // ends the hold on all of these
}

func (s *savedState) refs() []record.Ref { return append(slices.Clip(s.others), s.Blob.Ref) }

// These constants fail to compile unless a snapshot can hold the replies to all calls in flight, and a worker accepts
// the largest message envelope.
const _, _ = uint(snapshot.MaxReplies - wire.MaxInFlight), uint(sandbox.MaxRequest - trace.MaxInline - 1)

// New calls wait while the current lease's events or large requests exceed these sizes in bytes. The calls in flight
// then still fit in the trace.
const (
	maxPendingEvents   = trace.Max * 3 / 4
	maxPendingRequests = 2 * trace.MaxMessage
)

// startChain lets a durable service take the calls that follow a snapshot, which is zero for a new service.
func (r *run) startChain(from record.Snapshot) error {
	calls, replies, err := r.readReplies(from)
	if err != nil {
		return fmt.Errorf("resume: %w", err)
	}
	for _, m := range from.Replies {
		r.l.Messages.AddReply(m)
	}
	c := &chain{run: r, added: make(chan struct{}, 1), request: taskspec.NewFiles(r.ex.env.Blobs)}
	c.ctx, c.cancel = context.WithCancel(context.WithoutCancel(r.ctx))
	from.Calls, c.lease = calls, r.l.Ref()
	c.origin = savedState{Snapshot: from, at: r.ex.env.Now(), release: func() {}}
	c.sending.Go(c.handOverAll)
	c.sending.Go(c.cancelAfterRun)
	r.chain = c
	r.l.StartOrder(calls, from.Session, replies)
	return nil
}

// readReplies returns the number of calls that a durable service had taken at a snapshot, and the replies stored in it.
// Both are zero if there is no snapshot.
func (r *run) readReplies(s record.Snapshot) (calls uint64, replies [][]byte, _ error) {
	if s.Blob.Size == 0 {
		return 0, nil, nil
	}
	files := taskspec.NewFiles(r.ex.env.Blobs)
	defer files.Close()
	at, err := files.Read(s.Blob)
	if err != nil {
		return 0, nil, err
	}
	return snapshot.ReadReplies(r.ctx, io.NewSectionReader(at, 0, int64(s.Blob.Size)))
}

func (c *chain) cancelAfterRun() {
	select {
	case <-c.run.ctx.Done():
		delay.Sleep(c.ctx, interimUpload)
		c.cancel()
	case <-c.ctx.Done():
	}
}

// A chainEvents is the output that receives the run's external events.
type chainEvents struct{ *chain }

// Write implements io.Writer.
func (c chainEvents) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.events)+len(p) > trace.Max {
		return 0, errors.New("the service's trace is full, because its snapshots do not reach the gateway")
	}
	c.events = append(c.events, p...)
	if len(c.events) > maxPendingEvents && c.isSent != nil {
		c.run.l.HoldBack(true)
	}
	return len(p), nil
}

// Close implements io.Closer.
func (chainEvents) Close() error { return nil }

// openRequest opens a large request by its digest. It keeps only one request open at a time, because a deleted file
// takes disk space for as long as it is open.
func (c *chain) openRequest(d trace.Digest) (io.ReaderAt, error) {
	b, ok := c.run.l.Messages.Request(d)
	if !ok {
		return nil, errors.New("unknown request")
	}
	if d != c.openedDigest {
		c.request.Close()
		c.openedDigest = d
	}
	return c.request.Read(b)
}

// add queues a snapshot for its handover. It replaces a snapshot that is still waiting, because the new one includes
// all the calls of the old.
func (c *chain) add(b record.Blob, e sandbox.Event) {
	store := c.run.ex.env.Blobs
	s := &savedState{used: *e.Used, trace: e.Trace, at: c.run.ex.env.Now(), release: store.Hold(b.Ref)}
	s.Blob, s.Calls, s.Session = b, e.Done, c.run.l.SessionOf(e.Done)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest != nil {
		store.Discard(c.latest.Blob.Ref)
		c.latest.release()
	}
	s.events = c.dropped + len(c.events)
	c.latest = s
	if c.isSent == nil {
		c.isSent = make(chan struct{})
	}
	select {
	case c.added <- struct{}{}:
	default:
	}
}

// isBusy reports whether a snapshot is on its way to the ledger.
func (c *chain) isBusy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.isSent != nil
}

// isAwaited reports whether a caller waits for a snapshot that has yet to reach the ledger.
func (c *chain) isAwaited() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.run.l.WantsSnapshotAfter(c.origin.Calls)
}

// hasSaved reports whether the run has taken a snapshot.
func (c *chain) hasSaved() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lease != c.run.l.Ref() || c.isSent != nil
}

// tick is called every second. It pauses new calls while too many events or requests await a snapshot, and ends the run
// of a service that is idle.
func (c *chain) tick() {
	l := c.run.l
	c.mu.Lock()
	defer c.mu.Unlock()
	// Calls are paused only if a snapshot is coming, because nothing else would ever resume them.
	expectsSnapshot := c.isSent != nil
	isAhead := len(c.events) > maxPendingEvents || l.Messages.TakenBytes() > maxPendingRequests
	l.HoldBack(isAhead && expectsSnapshot)

	isIdle := (c.run.ex.env.Now() - c.origin.at).Duration() >= wire.SleepAfter
	if isIdle && !expectsSnapshot && c.origin.Blob.Size > 0 && l.CloseOrder(c.origin.Calls) {
		l.Cancel(lease.ErrAsleep)
	}
}

// drain waits until the lease that ends at the run's last snapshot has been renewed, or ctx is cancelled.
func (c *chain) drain(ctx context.Context) {
	c.mu.Lock()
	isSent := c.isSent
	c.mu.Unlock()
	if isSent == nil {
		return
	}
	select {
	case <-isSent:
	case <-ctx.Done():
	case <-c.ctx.Done():
	}
}

// finish completes the pending handovers of a run that has ended. It returns an error if the gateway has not renewed
// the lease after the last of them, because there is then no open lease for the run's final receipt.
func (c *chain) finish() error {
	c.mu.Lock()
	var size uint64
	if c.latest != nil {
		size = c.latest.Blob.Size
	}
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(c.ctx, pushTimeout+wire.TransferTime(size))
	defer cancel()
	c.drain(ctx)
	c.cancel()
	c.sending.Wait()
	if c.run.l.AwaitsRenewal() || c.run.l.Current().Ref() != c.lease {
		return errors.New("the gateway has not renewed the service's lease")
	}
	return nil
}

// close ends the handovers, and releases the chain's snapshots.
func (c *chain) close() {
	c.cancel()
	c.sending.Wait()
	c.request.Close()
	c.retire(&c.origin)
	if c.latest != nil {
		c.retire(c.latest)
	}
}

// retire releases a snapshot that the run no longer needs. It stays for a while, because a gateway may yet ask for it.
func (c *chain) retire(s *savedState) {
	c.run.ex.env.RetireSnapshots(c.run.l.Gateways(), s.refs())
	s.release()
}
