package opencl

import (
	"fmt"
	"unsafe"

	"idlemesh/gpu/kernel"
)

// A buffer is a memory object and its size. The zero value means no buffer.
type buffer struct {
	mem  uintptr
	size uint64
}

// Alloc returns a zeroed buffer of size bytes.
func (b *Backend) Alloc(size uint64) (kernel.Buffer, error) {
	m, err := b.allocate(size)
	if err != nil {
		return 0, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if n := len(b.free); n > 0 {
		h := b.free[n-1]
		b.free, b.buffers[h] = b.free[:n-1], m
		return h, nil
	}
	b.buffers = append(b.buffers, m)
	return kernel.Buffer(len(b.buffers) - 1), nil
}

func (b *Backend) allocate(size uint64) (buffer, error) {
	if size > b.device.VRAM {
		return buffer{}, fmt.Errorf("%w: %d bytes asked for, the device has %d", ErrMemory, size, b.device.VRAM)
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

func (b *Backend) zero(m buffer) status {
	var pattern uint32
	return b.finish(call(b.cl.enqueueFillBuffer, b.queue, m.mem, uintptr(unsafe.Pointer(&pattern)), 4,
		0, uintptr(m.size), 0, 0, 0))
}

// Free zeroes and releases a buffer. Its handle may be reused.
func (b *Backend) Free(h kernel.Buffer) {
	b.mu.Lock()
	m := b.buffers[h]
	if m.mem != 0 {
		b.buffers[h], b.free = buffer{}, append(b.free, h)
	}
	b.mu.Unlock()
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

func (b *Backend) memObject(h kernel.Buffer) uintptr {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buffers[h].mem
}
