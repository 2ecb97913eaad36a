package opencl

import (
	"cmp"
	"fmt"
	"runtime"
	"time"
	"unsafe"

	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/kernel"
)

// Launch runs cmds in order and returns when they have finished. Command lists are short, so the stop channel is
// checked only once, before the first command.
func (b *Backend) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	select {
	case <-stop:
		return ErrStopped
	default:
	}
	wait, err := b.Enqueue(cmds)
	if err == nil {
		_, err = wait()
	}
	return err
}

// Enqueue is like Launch, but returns once cmds are queued. Later calls of all methods see their results. The caller
// must call wait once, before Close. That blocks until cmds have finished, and returns how long the device took, or
// zero if the driver does not say.
func (b *Backend) Enqueue(cmds []kernel.Command) (wait func() (time.Duration, error), err error) {
	return b.own.Run(cmds)
}

// enqueueTable queues commands of the kernel table, which excludes kernel.Custom. It returns the function that waits
// for them, as Enqueue does.
func (b *Backend) enqueueTable(cmds []kernel.Command) (wait func() (time.Duration, error), err error) {
	b.running.Lock()
	defer b.running.Unlock()
	events := new([2]uintptr) // The events are those of the first and the last launch.
	for len(cmds) > 0 {
		placed, err := b.place(cmds)
		if err == nil {
			err = b.prepare(placed)
		}
		if err == nil {
			err = b.run(events)
		}
		if err != nil {
			b.releaseEvents(events)
			return nil, err
		}
		cmds = cmds[len(placed):]
	}
	return func() (time.Duration, error) { return b.await(events) }, nil
}

// run enqueues the planned launches. It sets the first event if there is none yet, and replaces the second.
func (b *Backend) run(events *[2]uintptr) error {
	s, args := success, new(arguments)
	for i := 0; i < len(b.plan.Launches) && s == success; i++ {
		l := &b.plan.Launches[i]
		for j, h := range l.Buffers {
			args.mems[j] = b.lookup(h).mem
		}
		args.mems[4], args.call, args.offsets = b.scratch.mem, l.Args, [4]uint64(l.Addrs[:4])
		args.event = nil
		if events[0] == 0 {
			args.event = &events[0]
		} else if i == len(b.plan.Launches)-1 {
			b.releaseEvents(&[2]uintptr{events[1]})
			events[1], args.event = 0, &events[1]
		}
		s = b.enqueue(uintptr(l.Function), l.Groups, args)
	}
	if s == success {
		s = call(b.cl.flush, b.queue)
	}
	if s != success {
		s = b.finish(s)
	}
	return b.check("launch", s)
}

// await waits for the launches from the first event to the second, if there is one, and returns their time.
func (b *Backend) await(events *[2]uintptr) (time.Duration, error) {
	defer b.releaseEvents(events)
	last := cmp.Or(events[1], events[0])
	if last == 0 {
		return 0, nil
	}
	if err := b.check("launch", call(b.cl.waitForEvents, 1, uintptr(unsafe.Pointer(&last)))); err != nil {
		return 0, err
	}
	start := number(query(b.cl.getEventProfilingInfo, events[0], profilingStart))
	if end := number(query(b.cl.getEventProfilingInfo, last, profilingEnd)); start > 0 && end > start {
		return profiledTime(end-start, runtime.GOOS, runtime.GOARCH), nil
	}
	return 0, nil
}

// profiledTime converts the difference of two profiling counters. They should count nanoseconds, but on Apple silicon
// they count the ticks of a 24 MHz clock, as tinygrad's OSX_TIMING_RATIO records.
func profiledTime(ticks uint64, goos, goarch string) time.Duration {
	if goos == "darwin" && goarch == "arm64" {
		return time.Duration(ticks * 125 / 3)
	}
	return time.Duration(ticks)
}

func (b *Backend) releaseEvents(events *[2]uintptr) {
	for _, event := range events {
		if event != 0 {
			call(b.cl.releaseEvent, event)
		}
	}
}

// prepare plans the kernel launches for cmds and allocates the scratch memory that they need.
func (b *Backend) prepare(cmds []kernel.Command) (err error) {
	b.plan.Reset()
	for i := range cmds {
		c := &cmds[i]
		b.plan.Add(c, [4]uint64{c.Dst.Offset, c.A.Offset, c.B.Offset, c.C.Offset})
	}
	if b.plan.Err != nil {
		return b.plan.Err
	}
	if size := b.plan.ScratchSize(b.scratch.size); size != b.scratch.size {
		b.release(&b.scratch)
		if b.scratch, err = b.allocate(size); err != nil {
			return fmt.Errorf("memory for kernels: %w", err)
		}
	}
	if table, offset := b.plan.Finish(b.scratch.size); table != nil {
		return b.check("write", b.upload(b.scratch.mem, offset, table))
	}
	return nil
}

// The arguments type holds what the driver reads for one launch.
type arguments struct {
	mems          [5]uintptr // Dst, A, B, C and scratch memory; zero becomes a null pointer
	call          simt.Args
	offsets       [4]uint64 // in bytes; see preamble
	global, local uintptr
	event         *uintptr // receives the launch's event, unless it is nil
}

func (b *Backend) enqueue(k uintptr, groups uint64, a *arguments) (s status) {
	set := func(index int, size uintptr, value unsafe.Pointer) {
		if s == success {
			s = call(b.cl.setKernelArg, k, uintptr(index), size, uintptr(value))
		}
	}
	for i := range a.mems {
		set(i, unsafe.Sizeof(a.mems[i]), unsafe.Pointer(&a.mems[i]))
	}
	set(len(a.mems), unsafe.Sizeof(a.call), unsafe.Pointer(&a.call))
	set(len(a.mems)+1, unsafe.Sizeof(a.offsets), unsafe.Pointer(&a.offsets))
	if s != success {
		return s
	}
	a.local = uintptr(b.program.groupSize)
	a.global = uintptr(groups) * a.local
	return call(b.cl.enqueueNDRange, b.queue, k, 1, 0, uintptr(unsafe.Pointer(&a.global)),
		uintptr(unsafe.Pointer(&a.local)), 0, 0, uintptr(unsafe.Pointer(a.event)))
}
