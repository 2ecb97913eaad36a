package cuda

import (
	"time"
	"unsafe"

	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/kernel"
)

// A span is a pair of events that are recorded before and after some launches.
type span struct{ start, end uintptr }

// Enqueue is like Launch, but returns once cmds are queued. Later calls of all methods see their results. The caller
// must call wait once, before Close. That blocks until cmds have finished, and returns how long the GPU took, or zero
// if the driver does not say.
func (b *Backend) Enqueue(cmds []kernel.Command) (wait func() (time.Duration, error), err error) {
	return b.own.Run(cmds)
}

// enqueueTable queues commands of the kernel table, which excludes kernel.Custom, after tuning any fast kernels for
// them. It returns the function that waits for them, as Enqueue does.
func (b *Backend) enqueueTable(cmds []kernel.Command) (wait func() (time.Duration, error), err error) {
	b.running.Lock()
	defer b.running.Unlock()
	b.tuner.Tune(cmds)
	return b.enqueue(cmds, 1)
}

// enqueue queues cmds a number of times, with the kernels that the tuner has chosen so far. The caller holds b.running.
//
// It holds b.mu throughout, because the batch table passes through the staging buffer that all transfers share, and
// because an allocation may destroy the graphs.
func (b *Backend) enqueue(cmds []kernel.Command, times int) (wait func() (time.Duration, error), err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.hasContext {
		return nil, b.check("launch", invalidContext)
	}
	table, address, err := b.prepareLocked(cmds)
	if table != nil {
		err = b.check("write", b.gpu.copyIn(address, table))
	}
	if err != nil {
		return nil, err
	}
	return b.timedLocked(func() (r result) {
		for i := 0; i < times && r == success; i++ {
			r = b.gpu.run(b.plan.Launches, b.plan.Fast[simt.Graphs])
		}
		return r
	})
}

// timedLocked calls launch with the context current. It returns a function that waits for what that has queued.
func (b *Backend) timedLocked(launch func() result) (wait func() (time.Duration, error), err error) {
	d := &b.gpu
	r := d.enter()
	defer d.leave()
	s := b.takeSpan(&r)
	r.then(d.eventRecord, s.start, d.stream)
	if r == success {
		r = launch()
	}
	r.then(d.eventRecord, s.end, d.stream)
	if r != success {
		b.returnSpan(s)
		return nil, b.check("launch", r)
	}
	d.flush()
	return func() (time.Duration, error) {
		defer b.returnSpan(s)
		took, r := d.await(s)
		return took, b.check("launch", r)
	}, nil
}

// takeSpan returns unused events, which keep the context alive until returnSpan. The context must be current.
func (b *Backend) takeSpan(r *result) (s span) {
	d := &b.gpu
	d.spans.Lock()
	defer d.spans.Unlock()
	d.spans.taken++
	if n := len(d.spans.unused); n > 0 {
		s, d.spans.unused = d.spans.unused[n-1], d.spans.unused[:n-1]
		return s
	}
	var events [2]uintptr
	r.then(d.eventCreate, uintptr(unsafe.Pointer(&events[0])), 0)
	r.then(d.eventCreate, uintptr(unsafe.Pointer(&events[1])), eventBlockingSync)
	return span{events[0], events[1]}
}

func (b *Backend) returnSpan(s span) {
	spans := &b.gpu.spans
	spans.Lock()
	defer spans.Unlock()
	spans.taken--
	if s.end != 0 {
		spans.unused = append(spans.unused, s)
	}
}

// await sleeps until the stream has reached the end of s, and returns the time since its start.
func (d *device) await(s span) (time.Duration, result) {
	r := d.enter()
	defer d.leave()
	var ms float32
	r.then(d.eventSynchronize, s.end)
	if r == success {
		call(d.eventElapsedTime, uintptr(unsafe.Pointer(&ms)), s.start, s.end) // A failure leaves ms at zero.
	}
	return time.Duration(float64(ms) * float64(time.Millisecond)), r
}
