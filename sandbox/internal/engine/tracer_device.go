package engine

import (
	"bytes"
	"fmt"

	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// A tracedDevice adds a run's device calls to its trace.
type tracedDevice struct {
	Accelerator
	t *tracer
}

// These constants keep the cost of a trace far below that of the kernels, also on a GPU, where every read waits for the
// device. They are part of the trace's format.
const (
	sampleEvery    = 4 << 20 // least kernel effort between two command lists that are sampled
	sampleWindow   = 8       // number of commands at the end of a list whose results may be sampled
	samplesPerList = 2
	minSampled     = 64      // bytes; a smaller result, such as a token, says too little about the work before it
	sampleSize     = 4 << 10 // bytes of a result, or of a read, that enter the chain
	// A tolerant trace holds only its first samples. Its reads cover the rest of the run.
	tolerantSamples = 256
	tolerantSize    = 1 << 10 // bytes
)

// Alloc implements Accelerator.
func (d tracedDevice) Alloc(size uint64) (kernel.Buffer, error) {
	return d.create(size, func() (kernel.Buffer, error) { return d.Accelerator.Alloc(size) })
}

// Load implements Accelerator.
func (d tracedDevice) Load(name string, size uint64, fill func(uint64, []byte) error) (kernel.Buffer, error) {
	return d.create(size, func() (kernel.Buffer, error) { return d.Accelerator.Load(name, size, fill) })
}

// create makes a buffer. Whether that succeeds depends on the node, so a failure is an external event.
func (d tracedDevice) create(size uint64, do func() (kernel.Buffer, error)) (kernel.Buffer, error) {
	t := d.t
	t.begin()
	defer t.end()
	if t.again != nil {
		if why, ok := t.recorded(trace.Refusal); ok {
			return 0, recordedError(why)
		}
	}
	b, err := do()
	switch {
	case err == nil || t.r.life.stopping.Load():
	case t.again == nil:
		t.record(trace.Refusal, []byte(err.Error()))
	case d.exceedsEarlierDevice(size):
		t.r.stop(sandbox.Cancelled, "the module needs more memory than the device of the earlier run has")
	default:
		t.r.abort(recomputeError(err))
	}
	return b, err
}

// exceedsEarlierDevice reports whether allocating size more bytes would exceed the device memory that the run being
// recomputed can have had.
func (d tracedDevice) exceedsEarlierDevice(size uint64) bool {
	left := d.t.again.DeviceMemory
	if left == 0 {
		return false
	}
	for _, b := range d.Save().Buffers {
		left -= min(left, b.Size)
	}
	return size > left
}

// Read implements Accelerator.
func (d tracedDevice) Read(b kernel.Buffer, off uint64, p []byte) error {
	t := d.t
	t.begin()
	defer t.end()
	err := d.Accelerator.Read(b, off, p)
	switch {
	case err != nil:
	case !t.pending.Tolerant:
		t.traceExactRead(p)
	case t.again == nil:
		t.record(trace.Read, p)
	case t.pastCut():
		if len(p) > trace.MaxData {
			t.committed.Size = trace.Max
		}
	default:
		recorded := t.required(trace.Read)
		t.requireExact(recorded, p)
		t.comparison.AddRead(t.pending.Steps, recorded, p)
		if t.r.gpu.settling {
			t.comparison.AddFuel(custom.CompareFuel(recorded, p))
		}
		// The guest and the device both continue from the earlier run's values, so that a token that was chosen
		// differently does not change everything after it. The write fails only for a read-only buffer.
		copy(p, recorded)
		_ = d.Accelerator.Write(b, off, p)
	}
	return err
}

// traceExactRead adds a device read to a trace that is not tolerant. See sandbox.Tracing.Reads.
func (t *tracer) traceExactRead(p []byte) {
	t.fold(p[:min(len(p), sampleSize)])
	onlyMeters := t.recomputes() && t.again.OnlyMeter
	switch {
	case !t.r.spec.Trace.Reads || t.pastCut():
	case len(p) > sampleSize:
		t.r.constrained = t.r.constrained || onlyMeters
	case t.again == nil:
		t.record(trace.Read, p)
	default:
		recorded := t.required(trace.Read)
		if onlyMeters {
			copy(p, recorded)
		}
		if !bytes.Equal(recorded, p) {
			t.r.stop(sandbox.Cancelled, "a device read differs from the one in the trace")
		}
	}
}

// Submit implements Accelerator.
func (d tracedDevice) Submit(cmds []kernel.Command) (ev kernel.Event, err error) {
	t := d.t
	t.begin()
	defer t.end()
	t.relaxIfInexact(cmds)
	switch {
	case t.again != nil && t.again.Probe.Last() > 0:
		ev, err = t.submitProbed(cmds)
	case t.again != nil && t.again.Control && t.pending.Tolerant:
		ev, err = t.submitPerturbed(cmds)
	default:
		ev, err = d.Accelerator.Submit(cmds)
	}
	if err != nil {
		return ev, err
	}
	for range kernel.Calls(cmds) {
		t.pending.Calls++
	}
	// A sample would wait for one device of a group while the guest could keep the others busy.
	if done := effort(d.Spent()); done >= t.pending.NextSample && t.r.deviceCount() == 1 {
		t.pending.NextSample = done + sampleEvery
		if err := t.sample(cmds); err != nil {
			return ev, t.r.abort(fmt.Errorf("sample device memory: %w", err))
		}
	}
	return ev, nil
}

// relaxIfInexact makes the trace tolerant if another device may compute other bits for cmds.
func (t *tracer) relaxIfInexact(cmds []kernel.Command) {
	version := t.r.spec.Kernels
	inexact := func(op kernel.Op) bool { return version.Has(op) && !version.IsExact(op) }
	switch {
	case t.again != nil:
		t.followRelaxation(cmds, indexOfOp(cmds, inexact) >= 0)
	case t.pending.Tolerant:
	case !t.r.gpu.onCPU() && (t.r.spec.Trace.Inexact || indexOfOp(cmds, inexact) >= 0):
		t.pending.Tolerant = true
		t.record(trace.Relax, nil)
	}
}

// followRelaxation makes a recomputation tolerant where the earlier run has become so, if it had the right to.
func (t *tracer) followRelaxation(cmds []kernel.Command, hasInexactOp bool) {
	t.inexactOps = t.inexactOps || hasInexactOp
	if !t.pending.Tolerant {
		_, t.pending.Tolerant = t.recorded(trace.Relax)
		if t.pending.Tolerant && t.again.ExactDevice && !hasInexactOp {
			t.r.stop(sandbox.Cancelled, "the trace claims a tolerance for exact kernels on an exact device")
		}
	}
	if t.pending.Tolerant {
		t.comparison.NoteRounding(largestRoundingError(cmds))
	}
}

// requireExact denies the tolerance to an exact device that has run only exact kernels.
func (t *tracer) requireExact(recorded, recomputed []byte) {
	if t.again.Exact && !t.inexactOps && !bytes.Equal(recorded, recomputed) {
		t.comparison.AddMismatch()
	}
}
