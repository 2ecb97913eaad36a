package engine

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/sys"

	"idlemesh/sandbox"
)

// This file implements sandbox.Spec.SaveLast: a run that has to end or pause first finishes its step and saves a
// snapshot, so that the snapshot holds all the work that is billed.

// A stepControl is a RunControl that can end or pause a run between two steps.
type stepControl interface {
	// Stopping returns a context that is cancelled when the run must end after its current step.
	Stopping() context.Context
	// Paused reports whether Wait would block.
	Paused() bool
}

// A lastStep tracks the request to end a run after its current step. Only the run's goroutine may use pausedAt.
type lastStep struct {
	control   stepControl     // nil unless the Spec has SaveLast
	requested context.Context // cancelled by the request, and when the run stops
	request   context.CancelFunc

	savable  atomic.Bool  // a step has been completed, and snapshots are possible
	between  atomic.Bool  // the run is between two steps
	longest  atomic.Int64 // duration of the longest step, in nanoseconds
	pausedAt time.Time    // when the current step first found the run paused

	mu    sync.Mutex
	end   sandbox.End // zero until the request
	why   string
	timer *time.Timer // interrupts a step that takes too long
	// The delivering field is set when the guest has ended, and its output files still need the device.
	delivering bool
}

const (
	// A step counts as hung once it has taken hungFactor times as long as the longest before it.
	hungFactor = 2
	// Nobody pays for the work of a paused run. See unpaidWait.
	minUnpaidWait = time.Second
	unpaidShare   = 4
)

// watchForStop passes the RunControl's request to end after the current step to the run, until release is called.
func (r *run) watchForStop() (release func()) {
	l := &r.last
	l.requested, l.request = context.WithCancel(r.life.ctx)
	control, ok := r.control.(stepControl)
	if !ok {
		return l.request
	}
	if r.spec.SaveLast {
		l.control = control
	}
	unwatch := context.AfterFunc(control.Stopping(), func() { r.stopAfterStep(sandbox.Cancelled, "cancelled") })
	return func() {
		unwatch()
		l.savable.Store(false)
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.timer != nil {
			l.timer.Stop()
		}
	}
}

// stopAfterStep ends the run after its current step, or without that wait if the run cannot be saved. A step that seems
// to hang is interrupted. Any goroutine may call it.
func (r *run) stopAfterStep(end sandbox.End, why string) {
	l := &r.last
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.delivering:
		return
	case !l.savable.Load():
		r.stop(end, why)
		return
	case l.end != 0:
		return
	}
	l.end, l.why = end, why
	wait := max(sandbox.MaxStepWait, hungFactor*time.Duration(l.longest.Load()))
	l.timer = time.AfterFunc(wait, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if !l.between.Load() && !l.delivering {
			r.stop(end, why)
		}
	})
	l.request()
}

// beginDelivery keeps stopAfterStep from closing the device, if the outputs of a guest that has ended need it.
func (l *lastStep) beginDelivery(needsDevice bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.delivering = needsDevice
}

// stopIfRequested carries out an earlier stopAfterStep.
func (r *run) stopIfRequested() {
	l := &r.last
	l.mu.Lock()
	end, why := l.end, l.why
	l.mu.Unlock()
	if end != 0 {
		r.stop(end, why)
	}
}

// noteStep records that the run's state is that of a completed step, which took the given time.
func (r *run) noteStep(took time.Duration) {
	l := &r.last
	l.longest.Store(max(l.longest.Load(), int64(took)))
	l.savable.Store(l.control != nil && r.task.save != nil && r.task.save.why == "")
}

// saveLastStep takes a snapshot if the run has to end or pause after the step that it has just completed, and then ends
// or pauses it.
func (r *run) saveLastStep(ctx context.Context, m *module, g api.Module) error {
	l := &r.last
	l.pausedAt = time.Time{}
	if l.control == nil || l.requested.Err() == nil && !l.control.Paused() {
		return nil
	}
	if s := r.task.save; l.savable.Load() && !r.life.stopping.Load() && s.fuel != r.fuel.used() {
		if err := r.takeSnapshot(ctx, m, g); err != nil {
			return err
		}
	}
	r.events.prog.flush()
	if err := r.sys.out.flush(); err != nil {
		return err
	}
	r.control.Wait(l.requested)
	r.stopIfRequested()
	if r.shouldStop() {
		return sys.NewExitError(stoppedCode)
	}
	return nil
}

// pauseInStep blocks while the run is paused, unless it may still try to reach the end of its step.
func (r *run) pauseInStep() {
	l := &r.last
	if !l.savable.Load() {
		r.control.Wait(r.life.ctx)
		return
	}
	if !l.control.Paused() {
		l.pausedAt = time.Time{}
		return
	}
	if l.pausedAt.IsZero() {
		l.pausedAt = time.Now()
	}
	worked := time.Duration(r.busy() - r.task.before.Fuel)
	if time.Since(l.pausedAt) < unpaidWait(worked, time.Duration(l.longest.Load())) {
		return
	}
	r.control.Wait(l.requested)
	if l.control.Paused() {
		r.stopIfRequested()
	}
}

// unpaidWait returns how long the step of a paused run may go on, given the run's work so far and its longest step. A
// step like the earlier ones can always finish, but a module cannot get more time for free than it has paid for.
func unpaidWait(worked, longest time.Duration) time.Duration {
	return max(minUnpaidWait, min(worked/unpaidShare, sandbox.MaxStepWait), min(hungFactor*longest, worked))
}
