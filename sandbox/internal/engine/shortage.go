package engine

import "idlemesh/sandbox"

// A shortage is the refusal of memory that is within the limits of a run's Spec. A checker may have that memory, so a
// guest that went on could take another path than its recomputation, and the check would blame the node. A traced run
// therefore ends at a shortage. Its trace is cut there, and the work up to that point can be checked and paid.
type shortage struct {
	ends  bool // a shortage ends the run
	ended bool
}

// watchForShortage makes a shortage end the run, if the run can be checked. It is called after a snapshot has been
// restored, because a task that does not fit this node should resume on another.
func (r *run) watchForShortage() {
	r.shortage.ends = r.tracer != nil && !r.tracer.recomputes()
	r.mem.refused = func() { r.endOnShortage(r.mem.growError()) }
}

func (r *run) endOnShortage(why string) {
	if r.shortage.ends {
		r.shortage.ended = true
		r.stop(sandbox.OverLimit, why)
	}
}

// isConstrained reports whether the guest has gone on after a shortage.
func (r *run) isConstrained() bool {
	return !r.shortage.ended && (r.constrained || r.mem.failedSize > 0 && r.mem.failedSize <= r.mem.limit)
}
