//go:build linux && cgo

package cuda

// #include "driver.h"
import "C"

import (
	"fmt"
	"math/bits"
	"unsafe"

	"idlemesh/gpu/kernel"
)

var _ [C.sizeof_launch]byte = [unsafe.Sizeof(launch{})]byte{}

// maxGroups is the maximum number of work-groups in one launch.
const maxGroups = 1<<31 - 1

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
	return b.check("launch",
		C.run(&b.gpu, (*C.launch)(unsafe.Pointer(&b.plan.launches[0])), C.size_t(len(b.plan.launches))))
}

// prepare plans the kernel launches for cmds and allocates the scratch memory that they need.
func (b *Backend) prepare(cmds []kernel.Command) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := &b.plan
	p.launches, p.scratch, p.err = p.launches[:0], 0, nil
	for i := range cmds {
		c := &cmds[i]
		if !b.cuBLASProbed && suitsCuBLAS(c) {
			if err := b.probeCuBLASLocked(); err != nil {
				return err
			}
		}
		p.add(c, [4]uint64{
			b.addressLocked(&c.Dst), b.addressLocked(&c.A), b.addressLocked(&c.B), b.addressLocked(&c.C),
		})
	}
	if p.err != nil {
		return p.err
	}
	// Reallocate the scratch memory if it is too small, or if an earlier command list made it grow beyond the budget.
	if p.scratch > b.scratch.size || p.scratch <= scratchBudget && b.scratch.size > scratchBudget {
		b.releaseLocked(&b.scratch)
		m, err := b.allocLocked(1 << bits.Len64(max(p.scratch, page)-1))
		if err != nil {
			return fmt.Errorf("memory for kernels: %w", err)
		}
		b.scratch = m
	}
	for i := range p.launches {
		l := &p.launches[i]
		if l.addrs[4] = b.scratch.addr; l.groups > maxGroups {
			return fmt.Errorf("%w: a command for more than %d groups of threads", ErrMemory, maxGroups)
		}
	}
	return nil
}

// addressLocked returns the device address of an operand, or 0 if the operand is unused.
func (b *Backend) addressLocked(o *kernel.Operand) uint64 {
	if o.Buffer == 0 {
		return 0
	}
	return b.bufs[o.Buffer].addr + o.Offset
}
