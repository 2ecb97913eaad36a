package opencl

import (
	"fmt"
	"unsafe"

	"idlemesh/gpu/kernel"
)

// A buffer is a memory object and its size, or a list of segments if it is too large for one. The zero value means no
// buffer.
type buffer struct {
	mem      uintptr
	size     uint64
	segments []segment
}

// Alloc returns a zeroed buffer of size bytes.
func (b *Backend) Alloc(size uint64) (kernel.Buffer, error) {
	allocate := b.allocate
	switch {
	case size > b.device.VRAM:
		return 0, fmt.Errorf("%w: %d bytes asked for, the device has %d", ErrMemory, size, b.device.VRAM)
	case size > b.device.maxObject:
		allocate = b.allocLarge
	}
	m, err := allocate(size)
	if err != nil {
		return 0, err
	}
	return b.register(m), nil
}

// register returns a new handle for m.
func (b *Backend) register(m buffer) kernel.Buffer {
	b.mu.Lock()
	defer b.mu.Unlock()
	if n := len(b.free); n > 0 {
		h := b.free[n-1]
		b.free, b.buffers[h] = b.free[:n-1], m
		return h
	}
	b.buffers = append(b.buffers, m)
	return kernel.Buffer(len(b.buffers) - 1)
}

func (b *Backend) tooLarge(size uint64) error {
	return fmt.Errorf("%w: it has %d bytes, and CL_DEVICE_MAX_MEM_ALLOC_SIZE is %d; use smaller tensors or another device",
		ErrTooLarge, size, b.device.maxObject)
}

// allocate returns one zeroed memory object.
func (b *Backend) allocate(size uint64) (buffer, error) {
	if size > b.device.maxObject {
		return buffer{}, b.tooLarge(size)
	}
	var s status
	m := buffer{size: (max(size, 1) + 3) &^ 3}
	m.mem = create(b.cl.createBuffer, b.context, memReadWrite, uintptr(m.size), 0, uintptr(unsafe.Pointer(&s)))
	if s == success {
		// Drivers allocate memory at its first use, so a lack of it may show only now.
		if s = b.zero(m); s == success {
			return m, nil
		}
		call(b.cl.releaseMemObject, m.mem)
	}
	if s == outOfResources { // After a launch, this status means a fault instead.
		s = allocationFailure
	}
	return buffer{}, b.check("alloc", s)
}

// Zero sets a whole buffer to zero, after all earlier work.
func (b *Backend) Zero(h kernel.Buffer) error {
	if m := b.lookup(h); m.segments == nil {
		return b.check("zero", b.zero(m))
	}
	b.running.Lock() // A launch could move the cuts between the segments.
	defer b.running.Unlock()
	for _, seg := range b.lookup(h).segments {
		if err := b.check("zero", b.zero(b.lookup(seg.handle))); err != nil {
			return err
		}
	}
	return nil
}

func (b *Backend) zero(m buffer) status {
	var pattern uint32
	return b.finish(call(b.cl.enqueueFillBuffer, b.queue, m.mem, uintptr(unsafe.Pointer(&pattern)), 4,
		0, uintptr(m.size), 0, 0, 0))
}

// Free zeroes and releases a buffer. Its handle may be reused.
func (b *Backend) Free(h kernel.Buffer) {
	b.mu.Lock()
	m := b.buffers[h]
	if m.mem != 0 || m.segments != nil {
		b.buffers[h], b.free = buffer{}, append(b.free, h)
	}
	b.mu.Unlock()
	b.freeSegments(m.segments)
	b.release(&m)
}

// release zeroes m and returns it to the driver. A failure reaches the OnLost callback.
func (b *Backend) release(m *buffer) {
	if m.mem != 0 {
		_ = b.check("free", b.zero(*m))
		call(b.cl.releaseMemObject, m.mem)
	}
	*m = buffer{}
}

func (b *Backend) lookup(h kernel.Buffer) buffer {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buffers[h]
}
