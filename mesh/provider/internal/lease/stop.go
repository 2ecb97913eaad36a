package lease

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

// finishStep handles the FinishStep RPC.
func (s *Server) finishStep(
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
func (l *Lease) untilStopIsLate() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last.askedAt.IsZero() {
		return 0
	}
	return stopWait - time.Since(l.last.askedAt)
}

// AwaitStop completes a run that FinishStep has ended early: it calls upload to send the last snapshot, and then waits
// a limited time for the gateway's Stop RPC. It returns at once for any other run. The context is the run's.
func (l *Lease) AwaitStop(ctx context.Context, upload func(context.Context)) {
	if l.untilStopIsLate() <= 0 {
		return
	}
	upload(ctx) // If the job is cancelled meanwhile, stopAfterStep ends this in time for the receipt.
	close(l.last.saved)
	for left := l.untilStopIsLate(); left > 0; left = l.untilStopIsLate() {
		select {
		case <-l.last.stopped:
			return
		case <-ctx.Done():
			return
		case <-time.After(left):
		}
	}
}

// stopAfterStep ends a run whose job is cancelled. A run that can be saved gets until RedeemAfter to finish its step
// and its snapshot. The node cannot wait longer, because it needs a receipt before the tenant may cut the lease.
func (l *Lease) stopAfterStep(now record.Millis) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.payment.Stopped != 0 {
		return
	}
	l.payment.Stopped = now
	l.last.request()
	close(l.last.stopped)
	if !l.savable.Load() {
		l.Cancel(ErrStopped)
		return
	}
	cancel := l.Cancel
	time.AfterFunc(RedeemAfter.Duration(), func() { cancel(ErrStopped) })
}

// WasStopped reports whether the tenant is the reason why a run with the given context was cancelled.
func (l *Lease) WasStopped(ctx context.Context) bool {
	if ctx.Err() != nil {
		return context.Cause(ctx) == ErrStopped
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.payment.Stopped != 0
}

// maxNotice caps the notice period that a gateway may request.
const maxNotice = 10 * time.Minute

// preempt gives a run notice, and cancels it if it is still running when the notice expires.
func (l *Lease) preempt(notice time.Duration) {
	select {
	case l.preemption <- notice:
		time.AfterFunc(notice, func() { l.Cancel(ErrPreempted) })
	default: // a notice is already pending
	}
}

// MarkSavable records that the module will save a snapshot if it gets notice.
func (l *Lease) MarkSavable() { l.savable.Store(true) }

// Stopping returns a channel that is closed when the run must end after its current step.
func (l *Lease) Stopping() <-chan struct{} { return l.last.requested }

// Notices returns the channel on which the run hears how much time a preemption leaves it.
func (l *Lease) Notices() <-chan time.Duration { return l.preemption }
