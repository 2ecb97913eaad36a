package provider

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// A GPU is checked in a new worker before it is first sold, after it has been idle for a while, when it returns from
// its owner, and when a worker or a sensor fails. A CPU is checked only when a worker fails. A device that fails a task
// or a check is withdrawn until a check passes.

// These durations are in milliseconds.
const (
	checkEvery record.Millis = 5 * 60_000
	// The wait before a failed device is checked starts at minRecheck and doubles with each failure, up to maxRecheck.
	minRecheck record.Millis = 2_000
	maxRecheck record.Millis = 60_000
	// streakTimeout is how long a device must work before its next failure counts as the first again.
	streakTimeout record.Millis = 10 * 60_000
)

// health is the result of a device's checks.
type health struct {
	canFail  bool          // the device is behind a driver; others are checked only if they are suspect
	failure  string        // why the device is withdrawn; empty if it is not
	checked  record.Millis // when a check last passed
	due      record.Millis // when the next check is due
	suspect  bool          // the check is due even while tasks are running
	faults   uint32
	recheck  record.Millis // current wait after a failure
	failedAt record.Millis

	selfTested, exact bool // whether the self-test has run, and has passed, since the last failure
	isTestRequested   bool // The owner has asked for the self-test.
	compiler          compilerTest
}

// whyUnchecked is the reason that a GPU is not for sale before its first check.
const whyUnchecked = "it is being checked"

// reason returns why the device must not start tasks, or "".
func (h *health) reason() string {
	switch {
	case h.failure != "":
		return h.failure
	case h.canFail && h.checked == 0:
		return whyUnchecked
	}
	return ""
}

func (h *health) fail(now record.Millis, why error) {
	if h.failure == "" {
		h.faults++
	}
	h.selfTested, h.exact, h.compiler = false, false, compilerTest{}
	if now-h.failedAt > streakTimeout {
		h.recheck = 0
	}
	h.recheck = min(max(2*h.recheck, minRecheck), maxRecheck)
	h.failure, h.failedAt, h.due, h.suspect = fmt.Sprintf("%.300s", why), now, now+h.recheck, true
}

func (h *health) pass(now record.Millis) {
	h.failure, h.checked, h.due, h.suspect = "", now, now+checkEvery, false
}

// stateName returns the device's wire.Offer.State.
func (d *device) stateName() string {
	if d.health.failure != "" && d.state.Why == d.health.failure {
		return wire.StateFailed
	}
	return d.state.State.String()
}

// fail withdraws a device. Its other tasks keep running, because many CUDA errors affect only one process, and because
// a tenant who could provoke one could otherwise end the tasks of others.
func (p *Provider) fail(d *device, why error) {
	p.mu.Lock()
	if d.health.failure == "" {
		d.health.fail(p.now(), why)
	}
	p.mu.Unlock()
	p.reconcileDevice(d)
	d.poke()
}

// suspectLocked has a device checked at once, while it stays for sale.
func (p *Provider) suspectLocked(d *device) {
	if d.health.failure == "" {
		d.health.due, d.health.suspect = p.now(), true
		d.poke()
	}
}

func (d *device) poke() {
	select {
	case d.wake <- struct{}{}:
	default:
	}
}

// runFailed draws conclusions about a lease's devices from an error of its worker, and returns the error to report.
func (p *Provider) runFailed(l *lease.Lease, err error) error {
	if fault, ok := errors.AsType[*sandbox.DeviceError](err); ok {
		d := p.devices[fault.Device]
		if fault.InCompiler {
			d.log.Warn("the driver's compiler has failed on an own kernel", "why", fault.Why)
			p.advertiser.Soon()
		} else {
			p.fail(d, fault)
		}
		return fmt.Errorf("%s: %s", wire.LostToFault, fault.Why)
	}
	if errors.Is(err, sandbox.ErrWorkerLost) || errors.Is(err, sandbox.ErrWorkerStart) {
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, d := range p.devices.in(l.Devices) {
			p.suspectLocked(d)
		}
	}
	return fmt.Errorf("run: %w", err)
}

// startupGrace is how long, beyond the benchmark, the first advert waits for a device that is slow to check.
const startupGrace = 20 * time.Second

// watchDevices starts the goroutines that monitor and maintain each device. It returns when every device has had its
// first check and benchmark, so that the first advert is complete.
func (p *Provider) watchDevices(ctx context.Context, wg *sync.WaitGroup) {
	ready := make(chan struct{}, len(p.devices))
	for _, d := range p.devices {
		wg.Go(func() { p.monitor(ctx, d) })
		wg.Go(func() { p.maintain(ctx, d, sync.OnceFunc(func() { ready <- struct{}{} })) })
	}
	<-ready
	late := time.After(startupGrace + p.cfg.Gauge)
	for range len(p.devices) - 1 {
		select {
		case <-ready:
		case <-late:
			return
		}
	}
}

// maintain checks and benchmarks a device, and answers its challenges, until ctx is cancelled. It calls ready after
// each round.
func (p *Provider) maintain(ctx context.Context, d *device, ready func()) {
	for {
		p.checkIfDue(ctx, d)
		p.reopenIfResized(ctx, d)
		d.logKernelsOff()
		p.updateBench(ctx, d)
		p.warnOfFloor(d)
		ready()
		p.selfTestIfDue(ctx, d)
		if len(d.wake) == 0 { // A pending benchmark goes first, before a job can take the device.
			p.testCompilerIfDue(ctx, d)
		}
		p.mu.Lock()
		p.updateSpeedLocked(d)
		wait := (d.health.due - p.now()).Duration()
		p.mu.Unlock()
		if wait <= 0 || wait > advertEvery {
			wait = advertEvery
		}
		select {
		case <-ctx.Done():
			return
		case <-d.wake:
		case <-d.workers.StartFailures():
			p.mu.Lock()
			p.suspectLocked(d)
			p.mu.Unlock()
		case r := <-d.challenges.next:
			p.runChallenge(ctx, d, r)
		case <-time.After(wait):
		}
	}
}

// checkIfDue checks the device, unless its owner has it.
func (p *Provider) checkIfDue(ctx context.Context, d *device) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p.mu.Lock()
	was, idle, done := d.health, d.running == 0, p.slots.done
	due := (was.canFail || was.suspect) && p.now() >= was.due && (was.suspect || idle) &&
		d.state.State != policy.Reclaimed
	if due {
		d.interrupt = cancel
	}
	measuresFree, opened := idle && d.reading.Available == 0, d.opened()
	p.mu.Unlock()
	if !due {
		return
	}
	free, err := p.check(ctx, d, opened, measuresFree)
	p.mu.Lock()
	d.interrupt = nil
	switch {
	case ctx.Err() != nil || d.health.faults != was.faults: // The check was interrupted, or is out of date.
	case err != nil:
		d.health.fail(p.now(), err)
	default:
		d.health.pass(p.now())
		d.bench.tried = d.bench.tried && was.failure == "" // The failure may have spoilt the benchmark.
		if measuresFree && d.running == 0 && (p.slots.done == done || was.failure != "") {
			d.available = free
		}
	}
	p.mu.Unlock()
	p.reconcileDevice(d)
}

// check runs one check. If no sensor reports the free memory, the check does, so idle workers must not hold any.
func (p *Provider) check(ctx context.Context, d *device, opened, measuresFree bool) (free uint64, err error) {
	if !opened {
		err = p.openDevice(ctx, d)
	}
	if err == nil && measuresFree {
		err = d.workers.StopIdleWorkers(ctx)
	}
	if err != nil {
		return 0, err
	}
	return d.workers.Check(ctx)
}
