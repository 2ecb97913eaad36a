package engine

import (
	"encoding/binary"
	"fmt"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/trace"
)

// A deferredReader is an Accelerator that can read results without waiting for the commands that produce them.
type deferredReader interface {
	// ReadLater is like Read, but p is valid only once Flush has returned nil. Flush also works after Close.
	ReadLater(b kernel.Buffer, off uint64, p []byte) error
	Flush() error
	Asynchronous() bool
}

// unchainedSince is the first version of the kernel table in which the place of a sample does not depend on the samples
// before it. The host can then queue the next command list without waiting for them.
const unchainedSince kernel.Version = 6

// maxDeferred limits the memory of the samples that are on their way.
const maxDeferred = 16 << 20 / sampleSize

// sample commits to part of the last results of a command list, which depend on most of the work before them.
func (t *tracer) sample(cmds []kernel.Command) error {
	unchained := t.r.spec.Kernels >= unchainedSince && !t.pending.Tolerant
	device, defers := t.r.gpu.device.(deferredReader)
	if defers = defers && unchained && device.Asynchronous(); !defers || len(t.deferred) >= maxDeferred {
		t.settle()
	}
	for i, left := len(cmds)-1, samplesPerList; i >= max(len(cmds)-sampleWindow, 0) && left > 0; i-- {
		sizes, types := cmds[i].Layout()
		n := min(sizes[0], sampleSize)
		if t.pending.Tolerant {
			n = min(n, tolerantSize)
		}
		if n < minSampled || t.pending.Tolerant && (types[0] != kernel.F32 || t.pending.Samples >= tolerantSamples) {
			continue
		}
		place := binary.LittleEndian.Uint64(t.pending.Chain[:]) + t.pending.Steps*n
		if unchained { // This is Fibonacci hashing.
			place = (t.pending.Steps*samplesPerList + uint64(left)) * 0x9e3779b97f4a7c15 >> 16
		}
		left--
		b, off, p := cmds[i].Dst.Buffer, cmds[i].Dst.Offset+place%(sizes[0]-n+1)&^3, t.sampleBuffer(n)
		if defers {
			t.deferred = append(t.deferred, p)
			if err := device.ReadLater(b, off, p); err != nil {
				return err
			}
		} else if err := t.r.gpu.device.Read(b, off, p); err != nil {
			return err
		} else {
			t.commitSample(p)
		}
	}
	return nil
}

// sampleBuffer returns memory for a sample. It reuses that of earlier samples, which lies beyond the end of t.deferred.
func (t *tracer) sampleBuffer(size uint64) []byte {
	n := len(t.deferred)
	t.deferred = slices.Grow(t.deferred, 1)
	p := &t.deferred[:n+1][n]
	if *p == nil {
		*p = make([]byte, sampleSize)
	}
	return (*p)[:size]
}

// settle waits for the deferred samples and adds them to the chain. It must precede any other use of the chain, so a
// current step has not changed the chain yet.
func (t *tracer) settle() {
	if len(t.deferred) == 0 {
		return
	}
	if err := t.r.gpu.device.(deferredReader).Flush(); err != nil {
		t.r.abort(fmt.Errorf("sample device memory: %w", err))
	}
	for _, p := range t.deferred[:t.deferredKept] {
		t.committed.Chain = extend(t.committed.Chain, p)
	}
	t.pending.Chain, t.deferred, t.deferredKept = t.committed.Chain, t.deferred[:0], 0
}

func (t *tracer) commitSample(data []byte) {
	if !t.pending.Tolerant {
		t.fold(data)
		return
	}
	t.pending.Samples++
	if t.again == nil {
		t.record(trace.Sample, data)
	} else if !t.pastCut() && !t.r.life.stopping.Load() {
		recorded, _ := t.recorded(trace.Sample)
		t.requireExact(recorded, data)
		t.comparison.AddSample(t.pending.Samples, recorded, data)
	}
}
