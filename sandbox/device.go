package sandbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/sandbox/frame"
)

// A Device is one of a pool's devices. It is safe for concurrent use.
type Device struct {
	p       *Pool
	index   int
	name    string
	taken   chan struct{} // signals that a spare may be missing
	failed  chan struct{} // see StartFailures
	sharing chan struct{} // semaphore held while the workers' memory limits are updated
	offFile sync.Mutex    // held while off is changed and stored; taken before Pool.mu
	jit     sync.Mutex    // held while the device's JIT cache is copied or replaced

	// Pool.mu guards these fields.
	spares    []*worker
	withdrawn bool
	memory    frame.Memory // as the last worker described it
	available uint64       // see SetAvailable
	checking  int          // number of running checks
	// These say who has an exclusive device: the last tenant's worker to use it, or a dedicated worker.
	holder    *tenantWorker
	dedicated bool

	off          kernelsOff // see TurnOff
	isolateUntil time.Time  // see isolate
	generation   int        // counts the changes of off and isolateUntil, which only new workers follow
}

func (p *Pool) newDevice(index int, name string) *Device {
	return &Device{p: p, index: index, name: name,
		taken: make(chan struct{}, 1), failed: make(chan struct{}, 1), sharing: make(chan struct{}, 1)}
}

// Devices returns the pool's devices, in the order of Config.Devices.
func (p *Pool) Devices() []*Device { return slices.Clone(p.devices) }

func (p *Pool) devicesOf(set record.DeviceSet) (all []*Device) {
	for i := range set.All() {
		all = append(all, p.devices[i])
	}
	return all
}

func (d *Device) set() record.DeviceSet { return record.DevicesOf(d.index) }

// Name returns the name under which workers open the device.
func (d *Device) Name() string { return d.name }

// A DeviceError says that a device failed. A run that ends with it is not to blame, and its outcome is unknown.
type DeviceError struct {
	Device int // index in Config.Devices
	Why    string
	// InCompiler says that only the compiler of own kernels is at fault. The device still runs all other work.
	InCompiler bool

	lost, hung bool // see frame.Fault
}

// Error returns the reason.
func (e *DeviceError) Error() string { return e.Why }

// Probe returns a worker's Hello, which describes the device, the missing sandbox layers and the versions. It starts
// a spare worker if there is none.
func (d *Device) Probe(ctx context.Context) (frame.Hello, error) {
	if spares := d.liveSpares(); len(spares) > 0 {
		return spares[0].hello, nil
	}
	w, err := d.startSpare(ctx)
	if err != nil {
		return frame.Hello{}, err
	}
	return w.hello, nil
}

// SetWithdrawn takes the device out of service, or puts it back. A withdrawn device has no spare workers, and a
// tenant's worker exits as soon as it is idle, so that the driver can be unloaded. Runs can still be started.
func (d *Device) SetWithdrawn(withdrawn bool) {
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	if d.withdrawn == withdrawn {
		return
	}
	d.withdrawn = withdrawn
	if withdrawn {
		for d.dropSparesLocked(); d.p.dropOldestLocked(d.set()); {
		}
	}
	d.wake()
}

func (d *Device) dropSparesLocked() {
	for _, w := range d.spares {
		w.end(errIdle)
	}
	d.spares = nil
	d.wake()
}

// replaceWorkersLocked stops the device's spare and idle workers. The others stop once they are idle.
func (d *Device) replaceWorkersLocked() {
	d.generation++
	d.dropSparesLocked()
	for d.p.dropOldestLocked(d.set()) {
	}
}

func (p *Pool) withdrawnLocked(on record.DeviceSet) bool {
	return slices.ContainsFunc(p.devicesOf(on), func(d *Device) bool { return d.withdrawn })
}

// StopIdleWorkers stops the tenants' workers that have no run on the device, and waits for them to exit.
func (d *Device) StopIdleWorkers(ctx context.Context) error {
	d.p.mu.Lock()
	for d.p.dropOldestLocked(d.set()) {
	}
	d.p.mu.Unlock()
	return d.awaitDying(ctx)
}

// awaitDying waits for the device's killed workers to exit, which frees their memory.
func (d *Device) awaitDying(ctx context.Context) error {
	var dying []*worker
	d.p.mu.Lock()
	for w := range d.p.alive {
		if w.isGone() && slices.Contains(w.devices, d) {
			dying = append(dying, w)
		}
	}
	d.p.mu.Unlock()
	for _, w := range dying {
		select {
		case <-w.gone:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (d *Device) wake() {
	select {
	case d.taken <- struct{}{}:
	default:
	}
}

// StartFailures returns a channel that signals when a spare worker could not be started, which suggests that the next
// run would fail too.
func (d *Device) StartFailures() <-chan struct{} { return d.failed }

// keepSpares replaces the device's spare workers until ctx is cancelled.
func (d *Device) keepSpares(ctx context.Context) {
	const least, most = time.Second, time.Minute
	for backoff := least; ; {
		var err error
		for ctx.Err() == nil && err == nil && d.needsSpare() {
			_, err = d.startSpare(ctx)
		}
		if ctx.Err() != nil {
			return
		}
		var retry <-chan time.Time
		if err != nil {
			d.p.cfg.Log.Warn("cannot start spare worker", "err", err, "retry", backoff)
			retry, backoff = time.After(backoff), min(2*backoff, most)
			select {
			case d.failed <- struct{}{}:
			default:
			}
		} else {
			backoff = least
		}
		select {
		case <-d.taken:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

func (d *Device) startSpare(ctx context.Context) (*worker, error) {
	w, err := d.p.start(ctx, d.set())
	if err != nil {
		return nil, err
	}
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	isUnwanted := d.withdrawn || d.p.cfg.Spares < 0 || d.p.isOutdatedLocked(w)
	if isUnwanted || len(d.spares) >= d.p.cfg.Spares && !d.spares[0].isGone() {
		w.end(errIdle)
	} else {
		d.spares = append(d.spares, w)
	}
	return w, nil
}

// liveSpares drops dead spares and returns the others.
func (d *Device) liveSpares() []*worker {
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	d.spares = slices.DeleteFunc(d.spares, (*worker).isGone)
	return slices.Clone(d.spares)
}

func (d *Device) needsSpare() bool {
	have := len(d.liveSpares())
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	return !d.withdrawn && have < d.p.cfg.Spares
}

func (d *Device) takeSpare() *worker {
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	for len(d.spares) > 0 {
		w := d.spares[0]
		d.spares = d.spares[1:]
		d.wake()
		if !w.isGone() && !w.hasLostDir() {
			return w
		}
		w.end(errIdle)
	}
	return nil
}

// checkTimeout is how long a check may make no progress. Its total time has no limit, because it compiles every kernel
// if the JIT cache is empty.
const checkTimeout = 3 * time.Minute

// Check tests the device in a new worker, which is confined like a tenant's. A new process is needed because a driver
// upgrade or a suspend can break CUDA for new processes only, and because CUDA errors persist within a process. Check
// returns the bytes of device memory that no process uses, or zero if that is unknown.
//
// An exclusive device that is in use passes without a test, because its worker would report a failure.
func (d *Device) Check(ctx context.Context) (free uint64, err error) {
	end, err := d.check(ctx, nil)
	return end.Free, err
}

// check is like Check. If inspect is not nil, the result names the denied system calls, and inspect is called with the
// worker's process ID after a check that has passed, while the worker still has its context.
func (d *Device) check(ctx context.Context, inspect func(pid int)) (end frame.Measured, err error) {
	ctx, stall := newStallTimer(ctx, d.timeToFirstStep())
	defer stall.stop()
	d.addChecking(1)
	defer d.addChecking(-1)
	if err := d.rebalance(ctx); err != nil { // This makes room for the worker's context.
		return end, err
	}
	_, end, err = d.converse(ctx, true, frame.Setup{Diagnoses: inspect != nil}, func(w *worker) (frame.Measured, error) {
		stall.reset(checkTimeout)
		progress := logCompiling(d.p.cfg.Log, d.name)
		end, err := w.measure(frame.Measure{Check: true, Prepare: d.p.cfg.Dir != ""}, func(m frame.Measured) {
			stall.reset(checkTimeout)
			progress.set(m.Done, m.Total)
		})
		progress.stop()
		if err == nil && end.Err == "" && inspect != nil {
			inspect(w.proc.ID)
		}
		return end, err
	})
	if errors.Is(err, ErrInUse) {
		err = nil
	} else if err != nil && errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		err = fmt.Errorf("the device did not respond within %v", checkTimeout)
	}
	return end, err
}

func (d *Device) addChecking(n int) {
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	d.checking += n
}

// blame checks the devices of a worker that had to be killed, and returns a DeviceError for the first
// that fails. A run that hangs in a broken driver would otherwise be billed for reaching its time limit.
func (p *Pool) blame(ctx context.Context, on record.DeviceSet) error {
	for _, d := range p.devicesOf(on) {
		if _, err := d.Check(ctx); err != nil && ctx.Err() == nil {
			return &DeviceError{Device: d.index, Why: err.Error()}
		}
	}
	return nil
}
