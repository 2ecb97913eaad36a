package device

import (
	"errors"
	"sync/atomic"
	"time"
)

// maxLaunch is the default time that one batch of kernel commands may run before the device counts as hung. It is
// generous because the largest allowed batch can take this long on a busy CPU without SIMD.
const maxLaunch = 5 * time.Minute

// maxExtensions limits how often a launch gets its time anew because the driver has been compiling.
const maxExtensions = 9

// ErrHung is reported to the OnLost callback when a launch exceeds its time limit.
var ErrHung = errors.New("a kernel launch timed out")

// OnLost registers f to be called when the device becomes unusable. The process must then exit, because that is the
// only reliable way to stop a hung kernel or to discard a broken driver context.
//
// A device is lost when a launch exceeds the backend's MaxLaunch (default five minutes), or when the backend reports
// a fatal error through its own OnLost. Call OnLost before the first Session.
func (d *Device) OnLost(f func(error)) {
	d.onLost = f
	if b, ok := d.b.(interface{ OnLost(func(error)) }); ok {
		b.OnLost(f)
	}
}

// watch reports the device as lost unless the returned function is called within the backend's MaxLaunch. A period in
// which the driver has compiled a kernel does not count, because a worker has idle priority, and a busy owner can
// delay the compiler of a healthy GPU by minutes.
func (d *Device) watch() (done func()) {
	if d.onLost == nil {
		return func() {}
	}
	limit := maxLaunch
	if b, ok := d.b.(interface{ MaxLaunch() time.Duration }); ok {
		limit = b.MaxLaunch()
	}
	var isDone atomic.Bool
	var expire func(extensions int)
	expire = func(extensions int) {
		switch {
		case isDone.Load():
		case extensions < maxExtensions && d.hasCompiledWithin(limit):
			time.AfterFunc(limit, func() { expire(extensions + 1) })
		default:
			d.onLost(ErrHung)
		}
	}
	timer := time.AfterFunc(limit, func() { expire(0) })
	return func() {
		isDone.Store(true)
		timer.Stop()
	}
}

func (d *Device) hasCompiledWithin(period time.Duration) bool {
	b, ok := d.b.(interface{ LastCompiled() time.Time })
	return ok && time.Since(b.LastCompiled()) < period
}
