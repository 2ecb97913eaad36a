package sandbox

import (
	"context"
	"errors"
)

// A GPU in exclusive-process mode gives a context to one process at a time, and fails the others. A worker creates its
// context when it first allocates, so spare workers do not count.

// ErrInUse is returned for a benchmark, a self-test or a challenge while another worker uses an exclusive device.
var ErrInUse = errors.New("the GPU is in exclusive-process mode, and a task or a test is using it")

// vacateLocked reports whether an exclusive device is free for a tenant's worker, or for a dedicated one if tw is nil.
// It stops the worker that had the device if that is idle. The caller must wait for it to exit.
func (d *Device) vacateLocked(tw *tenantWorker) bool {
	switch h := d.holder; {
	case d.dedicated:
		return false
	case h == nil || h == tw || h.isDeadLocked():
	case h.users > 0:
		return false
	default:
		d.p.dropLocked(h)
	}
	return true
}

// dedicate gives an exclusive device to a dedicated worker. The caller must call release once that worker has exited.
func (d *Device) dedicate(ctx context.Context) (release func(), err error) {
	d.p.mu.Lock()
	if !d.vacateLocked(nil) {
		d.p.mu.Unlock()
		return func() {}, ErrInUse
	}
	d.holder, d.dedicated = nil, true
	d.p.mu.Unlock()
	return func() {
		d.p.mu.Lock()
		defer d.p.mu.Unlock()
		d.dedicated = false
		d.p.wakeWaitingRunsLocked()
	}, d.awaitDying(ctx)
}
