package provider

import (
	"context"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A tenant ends a run in two phases. First the gateway calls FinishStep until the run has finished its step and
// uploaded its snapshot, which may take any time. Then the job is cancelled in the ledger, and the gateway calls Stop.
// Only that second phase has a deadline, because the tenant may cut the lease account.CancelGrace later.

// A lastStep tracks these phases for one lease.
type lastStep struct {
	requested chan struct{} // closed when the run must end after its current step
	request   func()        // closes requested, once
	saved     chan struct{} // closed when the run has ended and its gateway has the snapshot
	stopped   chan struct{} // closed by the Stop RPC
	askedAt   time.Time     // of the last FinishStep RPC; the lease's mutex guards it
}

func newLastStep() lastStep {
	requested := make(chan struct{})
	return lastStep{requested: requested, request: sync.OnceFunc(func() { close(requested) }),
		saved: make(chan struct{}), stopped: make(chan struct{})}
}

const (
	// finishWait is how long a FinishStep RPC waits for the run before it replies.
	finishWait = time.Second
	// stopWait is how long after the last FinishStep RPC a run waits for the Stop RPC. Without one, the run counts as
	// preempted, so that its work is paid and the task resumes.
	stopWait = 30 * time.Second
)

// Stopping implements sandbox.Stoppable.
func (r *run) Stopping() <-chan struct{} { return r.l.last.requested }

// finishStep handles the FinishStep RPC.
func (s *leaseServer) finishStep(
	ctx context.Context, c wire.Caller, q wire.LeaseQuery,
) (rep wire.FinishReply, _ error) {
	l, err := s.leaseToStop(ctx, c, q.Lease)
	if err != nil || !l.savable.Load() {
		return rep, err
	}
	l.mu.Lock()
	l.last.askedAt = time.Now()
	l.mu.Unlock()
	l.last.request()
	select {
	case <-l.last.saved:
	case <-l.finish:
	case <-time.After(finishWait):
		rep.Saving = true
	}
	return rep, nil
}

// untilStopIsLate returns how much longer the lease waits for the Stop RPC.
func (l *lease) untilStopIsLate() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last.askedAt.IsZero() {
		return 0
	}
	return stopWait - time.Since(l.last.askedAt)
}

// awaitStop uploads the snapshot of a run that FinishStep has ended, and then waits for the Stop RPC. It returns at
// once for any other run.
func (r *run) awaitStop() {
	l := r.l
	if l.untilStopIsLate() <= 0 {
		return
	}
	r.uploadLast(r.ctx) // If the job is cancelled meanwhile, stopAfterStep ends this in time for the receipt.
	close(l.last.saved)
	for left := l.untilStopIsLate(); left > 0; left = l.untilStopIsLate() {
		select {
		case <-l.last.stopped:
			return
		case <-r.ctx.Done():
			return
		case <-time.After(left):
		}
	}
}

// stopAfterStep ends a run whose job is cancelled. A run that can be saved gets until redeemAfter to finish its step
// and its snapshot. The node cannot wait longer, because it needs a receipt before the tenant may cut the lease.
func (l *lease) stopAfterStep(now record.Millis) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.payment.stopped != 0 {
		return
	}
	l.payment.stopped = now
	l.last.request()
	close(l.last.stopped)
	if !l.savable.Load() {
		l.cancel(errStopped)
		return
	}
	cancel := l.cancel
	time.AfterFunc(redeemAfter.Duration(), func() { cancel(errStopped) })
}

// wasStopped reports whether the tenant is the reason why a run with the given context was cancelled.
func (l *lease) wasStopped(ctx context.Context) bool {
	if ctx.Err() != nil {
		return context.Cause(ctx) == errStopped
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.payment.stopped != 0
}
