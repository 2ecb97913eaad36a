package executor

import (
	"context"
	"sync"

	"idlemesh/ledger/record"
)

// minEarlyUpload is the number of bytes that are worth a transfer of their own.
const minEarlyUpload = 16 << 20

// An earlyUpload sends a task's first output files while the worker still delivers the others. It only saves time: the
// upload before the receipt offers every output again, resumes what is incomplete, and reports errors.
type earlyUpload struct {
	push    func([]record.Ref) error
	cancel  context.CancelFunc
	sending sync.WaitGroup

	mu      sync.Mutex
	pending []record.Ref
	bytes   int64 // of pending
	busy    bool  // stays set after an error
}

func newEarlyUpload(ctx context.Context, push func(context.Context, []record.Ref) error) *earlyUpload {
	ctx, cancel := context.WithCancel(ctx)
	return &earlyUpload{push: func(refs []record.Ref) error { return push(ctx, refs) }, cancel: cancel}
}

// add queues a stored blob. It must not be called after stop.
func (u *earlyUpload) add(ref record.Ref, size int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.pending = append(u.pending, ref)
	u.bytes += size
	u.startLocked()
}

// startLocked starts a transfer of the queued blobs, unless one is running or too few bytes are queued. After a failed
// transfer, no further one starts.
func (u *earlyUpload) startLocked() {
	if u.busy || u.bytes < minEarlyUpload {
		return
	}
	refs := u.pending
	u.pending, u.bytes, u.busy = nil, 0, true
	u.sending.Go(func() {
		err := u.push(refs)
		u.mu.Lock()
		defer u.mu.Unlock()
		u.busy = err != nil
		u.startLocked()
	})
}

// stop interrupts the transfer and waits for it.
func (u *earlyUpload) stop() {
	u.cancel()
	u.sending.Wait()
}

// pushEarly uploads outputs to the gateway before the receipt exists. It skips a job that forbids the retention of its
// data, because the gateway can erase only the outputs that a receipt lists.
func (r *run) pushEarly(ctx context.Context, refs []record.Ref) error {
	gateway := r.l.Supervisor().ID
	if r.l.Job.Value.NoRetention || gateway == r.ex.env.ID {
		return nil
	}
	return r.ex.env.Blobs.PushAll(ctx, refs, gateway, nil)
}
