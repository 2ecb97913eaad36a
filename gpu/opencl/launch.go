package opencl

import (
	"fmt"
	"unsafe"

	"idlemesh/gpu/internal/simt"
	"idlemesh/gpu/kernel"
)

// Launch runs cmds in order and returns when they have finished. Command lists are short, so the stop channel is
// checked only once, before the first command.
func (b *Backend) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	b.running.Lock()
	defer b.running.Unlock()
	select {
	case <-stop:
		return ErrStopped
	default:
	}
	if err := b.prepare(cmds); err != nil {
		return err
	}
	s, args := success, new(arguments)
	for i := 0; i < len(b.plan.Launches) && s == success; i++ {
		l := &b.plan.Launches[i]
		copy(args.mems[:], b.operands[i][:])
		args.mems[4], args.call, args.offsets = b.scratch.mem, l.Args, [4]uint64(l.Addrs[:4])
		s = b.enqueue(uintptr(l.Function), l.Groups, args)
	}
	return b.check("launch", b.finish(s))
}

// prepare plans the kernel launches for cmds and allocates the scratch memory that they need.
func (b *Backend) prepare(cmds []kernel.Command) (err error) {
	b.plan.Reset()
	b.operands = b.operands[:0]
	for i := range cmds {
		var mems [4]uintptr
		var at [4]uint64
		c := &cmds[i]
		for j, o := range [4]*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C} {
			if o.Buffer != 0 {
				mems[j], at[j] = b.memObject(o.Buffer), o.Offset
			}
		}
		for b.plan.Add(c, at); len(b.operands) < len(b.plan.Launches); {
			b.operands = append(b.operands, mems)
		}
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
	return nil
}

// The arguments type holds what the driver reads for one launch.
type arguments struct {
	mems          [5]uintptr // Dst, A, B, C and scratch memory; zero becomes a null pointer
	call          simt.Args
	offsets       [4]uint64 // in bytes; see preamble
	global, local uintptr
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
		uintptr(unsafe.Pointer(&a.local)), 0, 0, 0)
}
