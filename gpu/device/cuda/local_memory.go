package cuda

import (
	"sync/atomic"
	"unsafe"
)

// The driver reserves a kernel's local memory for every thread that the GPU can hold, and keeps it after the launch. A
// frame of 8 KiB takes 1.5 GiB on an RTX 4090. A quota must be the same on every device, so that cannot be charged to
// the tenant. The kernel borrows it from the unused part of the quota instead, and returns it when buffers need it.

// defaultStack is the bytes for each thread that a context has from its start, and that contextMemory includes.
const defaultStack = 1 << 10

// A localMemory accounts for what the driver reserves beyond defaultStack.
type localMemory struct {
	threads uint64 // that the GPU can hold
	// These are bytes. They are atomic, so that a change of the quota need not wait for the driver's compiler.
	reserved, spare atomic.Uint64
}

func (l *localMemory) neededFor(frame uint64) uint64 {
	return (max(frame, defaultStack) - defaultStack) * l.threads
}

// reserveLocalLocked records that a kernel with such a frame is about to run.
func (b *Backend) reserveLocalLocked(frame uint64) {
	b.local.reserved.Store(max(b.local.reserved.Load(), b.local.neededFor(frame)))
}

// NoteSpareMemory says how many bytes of the quota no buffer needs. If the driver has reserved more than that, the call
// waits for all launches, and has it return the memory.
func (b *Backend) NoteSpareMemory(bytes uint64) {
	b.local.spare.Store(bytes)
	if b.local.reserved.Load() <= bytes {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.local.reserved.Swap(0) == 0 { // The context has ended meanwhile.
		return
	}
	r := b.gpu.enter()
	defer b.gpu.leave()
	r.then(b.gpu.ctxSetLimit, limitStackSize, defaultStack) // After a failure, the allocation that follows reports one.
}

// localSize returns the bytes of a function's frame, which includes spilled registers, or 0 if the driver does not say.
func (d *device) localSize(function uint64) uint64 {
	var size int32
	r := d.enter()
	defer d.leave()
	r.then(d.funcGetAttribute, uintptr(unsafe.Pointer(&size)), functionLocalSize, uintptr(function))
	return uint64(max(size, 0))
}
