package sandbox

import (
	"fmt"
	"time"
)

// killAfter kills the worker after d unless this run ends first.
func (r *runSession) killAfter(end End, d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.kill != nil {
		r.kill.Stop()
	}
	if end != TimedOut {
		r.end = end
	}
	r.kill = time.AfterFunc(d, func() {
		r.mu.Lock()
		if r.end == 0 {
			r.end = TimedOut
		}
		r.mu.Unlock()
		r.w.end(fmt.Errorf("run %d did not stop in time", r.id))
	})
}

func (r *runSession) disarm() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.kill.Stop()
}

// extendForDelivery postpones killing the worker when the run's first output file arrives, so that a run that has
// finished computing has time to send the rest of its files.
func (r *runSession) extendForDelivery() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.end == 0 && r.out.files == 1 {
		const slowest = 4 << 20 // lowest expected transfer rate, in bytes per second
		r.kill.Reset(r.grace + time.Minute + time.Duration(min(r.limits.Output/slowest, 1<<20))*time.Second)
	}
}

// extendForLastSave postpones killing the worker, once, so that a run can finish its step after its time limit.
func (r *runSession) extendForLastSave() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.end == 0 && !r.lastSaveBy.IsZero() {
		r.kill.Reset(time.Until(r.lastSaveBy))
		r.lastSaveBy = time.Time{}
	}
}

// extendForSnapshot postpones killing the worker while it writes its one snapshot after the time limit.
func (r *runSession) extendForSnapshot(complete bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.end != 0 || r.timeLimit.IsZero() || time.Now().Before(r.timeLimit) {
		return
	}
	r.kill.Reset(r.grace + MaxStepWait)
	if complete {
		r.timeLimit = time.Time{}
	}
}
