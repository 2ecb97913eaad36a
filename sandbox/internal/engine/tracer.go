package engine

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"time"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
)

// A tracer maintains a run's trace. An original run writes its external events, and a recomputation reads them instead
// of asking the node. Only the run's goroutine may use a tracer. The methods that host calls use accept a nil receiver.
type tracer struct {
	r *run
	// The committed state includes only steps that were completed. A step works on the pending one.
	committed, pending trace.State

	out io.WriteCloser // nil until the first events are sent
	buf []byte         // events that have not been sent

	// These samples are on their way from the device, and have yet to enter the chain. Only the first deferredKept belong
	// to committed steps.
	deferred     [][]byte
	deferredKept int

	again       *sandbox.Recompute // nil in an original run
	events      *trace.Reader
	info        []byte // data of the last Info event that was read
	answer      trace.Answer
	extraEvents kernel.Event // submissions that a probe or a control run has added to those of the guest
	comparison  trace.Comparison
	inexactOps  bool // the recomputation has run a kernel that is not exact

	nextMark uint64            // the run's busy time from which a mark is due
	printed  *snapshot.Printed // nil unless the run commits to its states
	reported time.Time         // when the Host last got the trace
}

// eventBuffer is the number of bytes of events that are sent together.
const eventBuffer = 32 << 10

// eventHeader is the most bytes that an event has besides its data.
const eventHeader = 1 + 2*binary.MaxVarintLen64

// newTracer returns nil for a run that is not traced.
func newTracer(r *run) (*tracer, error) {
	if r.spec.Trace == nil {
		return nil, nil
	}
	t := &tracer{r: r, again: r.spec.Trace.Recompute, reported: time.Now()}
	if r.spec.Trace.Commit {
		t.printed = snapshot.NewPrinted()
	}
	if t.again == nil {
		return t, nil
	}
	in := t.again.Events
	var at io.ReaderAt
	if in.Size > 0 {
		var err error
		if at, err = r.rawHost.Open(in.Blob); err != nil {
			return nil, err
		}
	}
	t.events = trace.NewReader(io.NewSectionReader(at, in.Offset, in.Size))
	t.comparison = trace.Comparison{}
	t.answer.Digests = make([][32]byte, min(len(t.again.Probe.Calls), trace.MaxProbes))
	return t, nil
}

func (t *tracer) recomputes() bool { return t != nil && t.again != nil }

// repeats reports whether the run takes its external input from an earlier run, and so never has to wait.
func (r *run) repeats() bool {
	return r.recorder != nil && r.recorder.replay != nil || r.tracer.recomputes()
}

// begin starts a step.
func (t *tracer) begin() {
	t.pending = t.committed
	t.pending.Steps++
}

// end completes a step. A step that was interrupted does not count, because its result depends on timing.
func (t *tracer) end() {
	switch {
	case t.r.life.stopping.Load():
	case t.pastCut():
		t.r.stop(sandbox.Cancelled, "the trace ends here")
	case !t.committed.Cut:
		t.committed, t.deferredKept = t.pending, len(t.deferred)
		t.reportIfDue()
	}
}

// pastCut reports whether a recomputation is in the step after the earlier run's trace.
func (t *tracer) pastCut() bool {
	return t.again != nil && t.again.Cut && t.pending.Steps > t.again.Steps
}

// fold adds data to the hash chain.
func (t *tracer) fold(data []byte) {
	t.settle()
	t.pending.Chain = extend(t.pending.Chain, data)
}

func extend(chain [32]byte, data []byte) [32]byte {
	h := sha256.New()
	h.Write(chain[:])
	h.Write(data)
	h.Sum(chain[:0])
	return chain
}

// record writes an event of the current step. A trace that is full ends, and the run goes on.
func (t *tracer) record(kind trace.Kind, data []byte) {
	if len(data) > trace.MaxData || t.pending.Size+eventHeader+uint64(len(data)) > trace.Max {
		t.committed.Cut = true
	}
	if t.committed.Cut {
		return
	}
	start := len(t.buf)
	t.buf = trace.Append(t.buf, trace.Event{Kind: kind, Step: t.pending.Steps, Data: data})
	t.pending.Size += uint64(len(t.buf) - start)
	t.countUsed(kind, data)
	if !t.r.spec.Durable {
		t.r.task.save.retain(sandbox.Events, t.buf[start:])
	}
	if len(t.buf) >= eventBuffer {
		t.flush()
	}
}

// flush sends the buffered events. Sending can fail after a cancellation, and the events are then incomplete.
func (t *tracer) flush() {
	if len(t.buf) == 0 {
		return
	}
	var err error
	if t.out == nil {
		t.out, err = t.r.rawHost.Create(sandbox.Events)
	}
	if err == nil {
		_, err = t.out.Write(t.buf)
	}
	t.buf = t.buf[:0]
	if err != nil {
		t.r.constrained = true
		t.r.abort(err)
	}
}

// recorded returns the earlier run's event for the current step.
func (t *tracer) recorded(kind trace.Kind) ([]byte, bool) {
	data, ok, err := t.events.Take(t.pending.Steps, kind)
	if errors.Is(err, trace.ErrFormat) {
		t.r.stop(sandbox.Cancelled, err.Error())
	} else if err != nil {
		t.r.abort(err)
	}
	if ok {
		t.pending.Size += eventHeader + usedSize(kind, data)
		t.countUsed(kind, data)
	}
	return data, ok
}

// countUsed adds an event to trace.State.Used, unless it is of a kind that a recomputation may pass over.
func (t *tracer) countUsed(kind trace.Kind, data []byte) {
	if t.commits() && kind != trace.Resume && kind != trace.Clear && kind != trace.Commit {
		t.pending.Used += eventHeader + usedSize(kind, data)
	}
}

// usedSize returns the size of an event's data without any padding that would make the trace look full.
func usedSize(kind trace.Kind, data []byte) uint64 {
	if kind == trace.Request || kind == trace.Response || kind == trace.Restore || kind == trace.Read {
		return uint64(len(data))
	}
	return uint64(min(len(data), sampleSize))
}

// required is like recorded, but ends the run if the event is missing.
func (t *tracer) required(kind trace.Kind) []byte {
	data, ok := t.recorded(kind)
	if !ok {
		t.r.stop(sandbox.Cancelled, "the module asks for an event that the trace lacks")
	}
	return data
}

// optional is a step whose input is usually empty. It returns the input that the guest must see.
func (t *tracer) optional(kind trace.Kind, data []byte) []byte {
	if t == nil {
		return data
	}
	t.begin()
	defer t.end()
	if t.again != nil {
		data, _ = t.recorded(kind)
	} else if len(data) > 0 {
		t.record(kind, data)
	}
	t.pending.Restored = t.pending.Restored || kind == trace.Restore && len(data) > 0
	return data
}

// deviceInfo is the step in which the guest reads the description of its device.
func (t *tracer) deviceInfo(data []byte) []byte {
	if t == nil {
		return data
	}
	t.begin()
	defer t.end()
	if t.again != nil {
		if changed, ok := t.recorded(trace.Info); ok {
			t.info = changed
		}
		return t.info
	}
	if sum := sha256.Sum256(data); sum != t.pending.Info {
		t.pending.Info = sum
		t.record(trace.Info, data)
	}
	return data
}

// save returns the state for a snapshot. The resumed run records the device again, so that a recomputation that starts
// from the snapshot needs no earlier event.
func (t *tracer) save() *trace.State {
	if t == nil {
		return nil
	}
	t.settle()
	t.committed.Info = [32]byte{}
	s := t.committed
	s.Constrained = s.Constrained || t.r.isConstrained()
	return &s
}

// resumeEvents continues the events that a snapshot holds.
func (t *tracer) resumeEvents(written []byte) {
	if t.again == nil {
		t.r.task.save.retain(sandbox.Events, written)
		t.buf = append(t.buf, written...)
		t.recordResume()
	}
}

// finish adds the trace to the result of the run.
func (t *tracer) finish(res *sandbox.Result) {
	if t == nil {
		return
	}
	t.settle()
	t.flush()
	s := t.committed
	s.Cut = s.Cut || res.End == sandbox.Cancelled || res.End == sandbox.TimedOut || t.r.shortage.ended
	s.Constrained = s.Constrained || t.r.isConstrained()
	res.Comparison = t.comparison
	res.Trace, res.Ran = &s, t.r.eng.cfg.Ran
	if t.again != nil && t.again.Probe.Last() > 0 {
		res.Answer = &t.answer
	}
}
