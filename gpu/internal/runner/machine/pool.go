package machine

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

const (
	// maxPacked is the size in bytes up to which several tensors share one buffer, because a task may have only 65,536
	// buffers.
	maxPacked = 64 << 10
	// idleAllowance is the total size in bytes of the spare buffers that the pool keeps when it has to allocate a new
	// one.
	idleAllowance = 64 << 20
	// maxIdleAge is the number of calls of age after which an unused spare buffer is freed. Until then, it makes
	// snapshots larger.
	maxIdleAge = 16
	// maxIdleBuffers bounds the search for a spare buffer.
	maxIdleBuffers = 4096
)

// A pool allocates the device memory of resident tensors. A training step frees tensors of the sizes that the next one
// needs, so the pool keeps their buffers for a while.
type pool struct {
	device Device
	packed arena
	used   uint64 // bytes

	idle      []idleBuffer // oldest first
	idleBytes uint64
	now       int
}

type idleBuffer struct {
	block
	since int
}

func newPool(d Device) *pool { return &pool{device: d, packed: arena{device: d}} }

// take returns a block with undefined contents.
func (p *pool) take(size uint64) block {
	size = aligned(size)
	p.used += size
	if size <= maxPacked {
		return p.packed.alloc(size)
	}
	for i := len(p.idle) - 1; i >= 0; i-- {
		if b := p.idle[i].block; b.size == size {
			p.idle = slices.Delete(p.idle, i, i+1)
			p.idleBytes -= size
			return b
		}
	}
	p.makeRoom(size)
	buffer, err := p.device.Alloc(size)
	abort.On(err)
	return block{buffer: buffer, size: size}
}

// give takes back a block whose commands have all been submitted.
func (p *pool) give(b block) {
	p.used -= b.size
	if b.size <= maxPacked {
		p.packed.free(b)
		return
	}
	p.idle = append(p.idle, idleBuffer{b, p.now})
	p.idleBytes += b.size
	p.freeWhile(func() bool { return len(p.idle) > maxIdleBuffers })
}

// makeRoom frees spare buffers before an allocation, so that they add little to the peak use of device memory.
func (p *pool) makeRoom(size uint64) {
	limit := max(p.idleBytes-min(size, p.idleBytes), idleAllowance)
	p.freeWhile(func() bool { return p.idleBytes > limit })
}

func (p *pool) age() {
	p.now++
	p.freeWhile(func() bool { return p.now-p.idle[0].since > maxIdleAge })
}

func (p *pool) trim() {
	p.freeWhile(func() bool { return true })
	if p.packed.used == 0 {
		p.packed.release()
	}
}

// freeWhile frees the oldest spare buffer for as long as there is one and the condition holds.
func (p *pool) freeWhile(condition func() bool) {
	for len(p.idle) > 0 && condition() {
		p.device.Free(p.idle[0].buffer)
		p.idleBytes -= p.idle[0].size
		p.idle = p.idle[1:]
	}
}

// firstSlot is the first buffer handle that stands for a slot. It is far above the real handles, which count from 1.
const firstSlot kernel.Buffer = 1 << 31

// A relocator is the device of a Store's machine. Plans name the inputs and outputs of a run by their slots, so that
// they can be replayed on other tensors, and the relocator puts the real addresses in their place.
type relocator struct {
	pool  *pool
	slots []block
	list  []kernel.Command // is kept for its memory
}

func (r *relocator) relocate(b *kernel.Buffer, offset *uint64) {
	if *b >= firstSlot {
		slot := &r.slots[*b-firstSlot]
		*b = slot.buffer
		*offset += slot.offset
	}
}

func (r *relocator) Alloc(size uint64) (kernel.Buffer, error) {
	r.pool.makeRoom(size)
	return r.pool.device.Alloc(size)
}

// FromInput needs an InputDevice. With any other device, all weights must be staged.
func (r *relocator) FromInput(path string, offset, size uint64) (kernel.Buffer, error) {
	r.pool.makeRoom(size)
	return r.pool.device.(InputDevice).FromInput(path, offset, size)
}

func (r *relocator) Free(b kernel.Buffer) { r.pool.device.Free(b) }

func (r *relocator) Write(b kernel.Buffer, offset uint64, p []byte) error {
	r.relocate(&b, &offset)
	return r.pool.device.Write(b, offset, p)
}

func (r *relocator) Read(b kernel.Buffer, offset uint64, p []byte) error {
	r.relocate(&b, &offset)
	return r.pool.device.Read(b, offset, p)
}

func (r *relocator) Submit(list []kernel.Command) (kernel.Event, error) {
	r.list = append(r.list[:0], list...)
	for i := range r.list {
		c := &r.list[i]
		r.relocate(&c.Dst.Buffer, &c.Dst.Offset)
		r.relocate(&c.A.Buffer, &c.A.Offset)
		r.relocate(&c.B.Buffer, &c.B.Offset)
		r.relocate(&c.C.Buffer, &c.C.Offset)
	}
	return r.pool.device.Submit(r.list)
}
