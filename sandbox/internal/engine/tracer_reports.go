package engine

import (
	"time"

	"idlemesh/sandbox"
)

// reportInterval is the most work that a killed worker leaves without a trace, unless it was waiting for its device.
const reportInterval = time.Second

// reportIfDue sends the trace so far to the Host, at most once in each reportInterval. It does nothing in a
// recomputation, or if it would have to wait for the device.
func (t *tracer) reportIfDue() {
	if t != nil && t.again == nil && len(t.deferred) == 0 && time.Since(t.reported) >= reportInterval {
		t.report()
	}
}

// report sends the trace so far to the Host, so that the run can be checked up to here if its worker is killed.
func (t *tracer) report() {
	if t.r.life.stopping.Load() {
		return
	}
	t.settle()
	t.flush()
	s, used := t.committed, t.r.sinceResume(t.r.usage())
	s.Cut = true
	s.Constrained = s.Constrained || t.r.isConstrained()
	t.r.rawHost.Event(sandbox.Event{Kind: sandbox.Traced, Trace: &s, Used: &used})
	t.reported = time.Now()
}
