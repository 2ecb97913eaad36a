package engine

import (
	"bytes"

	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// hasParts reports whether the trace holds claims. See sandbox.Tracing.Parts.
func (t *tracer) hasParts() bool { return t != nil && t.r.spec.Trace.Parts }

// respond is the step in which a service answers. It reports whether the response may be sent, which holds only for
// one that the trace covers or has no room for.
func (t *tracer) respond(data []byte) (send bool) {
	if t == nil {
		return true
	}
	data = t.traced(data)
	t.begin()
	t.fold(data)
	switch {
	case !t.hasParts() || t.r.life.stopping.Load():
	case t.again == nil:
		t.record(trace.Response, data)
	default:
		if claimed, ok := t.recorded(trace.Response); !ok || !bytes.Equal(claimed, data) {
			t.r.stop(sandbox.Cancelled, "the response differs from the one in the trace")
		}
	}
	t.end()
	if t.hasParts() && t.again == nil {
		t.report()
	}
	return !t.hasParts() || !t.r.life.stopping.Load()
}

const (
	markSize = 8 // bytes
	// Marks are at least minMarkInterval nanoseconds of work apart, and at least 1/markDensity of the work so far, which
	// keeps those of a run of months within a few megabytes.
	minMarkInterval = 100e6
	markDensity     = 10_000
)

// mark is the step between two calls of the module's step function. A recomputation ends at the first mark that
// differs.
func (t *tracer) mark() {
	if !t.hasParts() {
		return
	}
	t.begin()
	defer t.end()
	if t.again != nil {
		if claimed, ok := t.recorded(trace.Mark); ok && !bytes.Equal(claimed, t.markOfChain()) {
			t.r.stop(sandbox.Cancelled, "the results differ from a mark in the trace")
		}
	} else if busy := t.r.busy(); busy >= t.nextMark {
		t.nextMark = busy + max(minMarkInterval, busy/markDensity)
		t.record(trace.Mark, t.markOfChain())
	}
}

// markOfChain hashes the chain, because a checker that learned the chain itself could skip the work before the mark.
func (t *tracer) markOfChain() []byte {
	t.settle()
	sum := extend(t.pending.Chain, []byte("mark"))
	return sum[:markSize]
}

// savesHere reports whether a recomputation has reached the step at which it must write a snapshot.
func (t *tracer) savesHere() bool {
	return t.recomputes() && t.again.Save && t.committed.Steps == t.again.Steps
}

// recordResume separates the responses of this run from those of the run that saved its snapshot.
func (t *tracer) recordResume() {
	if t.hasParts() {
		t.recordLate(trace.Resume, nil)
	}
}

// recordLate adds an event to the last step, which is already committed.
func (t *tracer) recordLate(kind trace.Kind, data []byte) {
	t.pending = t.committed
	t.record(kind, data)
	t.committed.Size = t.pending.Size
}
