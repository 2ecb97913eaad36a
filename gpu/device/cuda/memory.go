package cuda

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"idlemesh/gpu/kernel"
)

const (
	// Buffer sizes are rounded up to a multiple of this many bytes. Package device rounds in the same way when it counts
	// a buffer against the memory quota.
	page = 256
	// maxPooledBytes limits how much freed memory is kept for reuse by allocations of the same size.
	maxPooledBytes = 64 << 20
)

// Alloc returns a zeroed buffer of size bytes.
func (b *Backend) Alloc(size uint64) (kernel.Buffer, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if size > b.vram {
		return 0, fmt.Errorf("%w: %d bytes asked for, the card has %d", ErrMemory, size, b.vram)
	}
	if b.idle != nil {
		b.idle.Stop()
	}
	if err := b.createContextLocked(); err != nil {
		return 0, err
	}
	m, err := b.allocLocked((size + page - 1) / page * page)
	if err != nil {
		return 0, err
	}
	b.liveBuffers++
	if n := len(b.free); n > 0 {
		h := b.free[n-1]
		b.free, b.bufs[h] = b.free[:n-1], m
		return h, nil
	}
	if uint64(len(b.bufs)) > math.MaxUint32 {
		b.releaseLocked(&m)
		return 0, fmt.Errorf("%w: no handle left", ErrMemory)
	}
	b.bufs = append(b.bufs, m)
	return kernel.Buffer(len(b.bufs) - 1), nil
}

// allocLocked returns zeroed device memory, from the pool if possible. If the GPU is out of memory, it calls
// reclaimLocked and retries.
func (b *Backend) allocLocked(size uint64) (buffer, error) {
	if s := b.pool[size]; len(s) > 0 {
		m := buffer{s[len(s)-1], size}
		b.pool[size] = s[:len(s)-1]
		b.pooledBytes -= size
		return m, b.check("zero", b.gpu.zero(m))
	}
	addr, r := b.gpu.alloc(size)
	if r == outOfMemory && b.reclaimLocked() {
		addr, r = b.gpu.alloc(size)
	}
	return buffer{addr, size}, b.check("alloc", r)
}

// Free zeroes and releases a buffer. Its handle may be reused.
func (b *Backend) Free(h kernel.Buffer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.freeLocked(h)
	if b.liveBuffers == 0 && b.hasContext {
		b.idle = time.AfterFunc(idleTimeout, b.closeIfIdle)
	}
}

func (b *Backend) freeLocked(h kernel.Buffer) {
	m := b.bufs[h]
	if m.size == 0 {
		return
	}
	b.bufs[h], b.free = buffer{}, append(b.free, h)
	b.liveBuffers--
	if b.pooledBytes+m.size > maxPooledBytes {
		b.releaseLocked(&m)
		return
	}
	if b.check("zero", b.gpu.zero(m)) == nil {
		b.pool[m.size] = append(b.pool[m.size], m.addr)
		b.pooledBytes += m.size
	}
}

// reclaimLocked frees the device memory that is held only for speed: pooled buffers and CUDA graphs. It reports whether
// there was any.
func (b *Backend) reclaimLocked() bool {
	d := &b.gpu
	if b.pooledBytes == 0 && d.graphs.built == 0 {
		return false
	}
	b.trimLocked()
	d.enter()
	defer d.leave()
	d.sync() // A graph keeps its memory while it is in flight. The retry reports an error.
	d.graphs.clear()
	return true
}

// trimLocked returns all pooled memory to the driver.
func (b *Backend) trimLocked() {
	for size, all := range b.pool {
		for _, at := range all {
			b.releaseLocked(&buffer{at, size})
		}
	}
	clear(b.pool)
	b.pooledBytes = 0
}

// releaseLocked zeroes m and returns it to the driver.
func (b *Backend) releaseLocked(m *buffer) {
	if m.size > 0 {
		// The error can be ignored, because b.check reports failures to the onLost callback.
		_ = b.check("free", b.gpu.release(*m))
	}
	*m = buffer{}
}

// Write copies p into the buffer at off, after all earlier work. It does not wait for that work.
func (b *Backend) Write(h kernel.Buffer, off uint64, p []byte) error {
	return b.transfer("write", h, p, func(addr uint64) result { return b.gpu.copyIn(addr+off, p) })
}

// Zero sets a whole buffer to zero, after all earlier work. It does not wait for that work.
func (b *Backend) Zero(h kernel.Buffer) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.hasContext {
		return b.check("zero", invalidContext)
	}
	return b.check("zero", b.gpu.zero(b.bufs[h]))
}

// Read copies from the buffer at off into p, after all earlier work.
func (b *Backend) Read(h kernel.Buffer, off uint64, p []byte) error {
	return b.transfer("read", h, p, func(addr uint64) result {
		return cmp.Or(b.gpu.copyOut(p, addr+off), b.gpu.sync())
	})
}

// ReadLater is like Read, but does not wait. The contents of p are valid after a later Sync, or a later Read of at
// least one byte.
func (b *Backend) ReadLater(h kernel.Buffer, off uint64, p []byte) error {
	return b.transfer("read", h, p, func(addr uint64) result { return b.gpu.copyOut(p, addr+off) })
}

// transfer calls do with the address of a buffer, unless p is empty.
func (b *Backend) transfer(what string, h kernel.Buffer, p []byte, do func(addr uint64) result) error {
	if len(p) == 0 {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.hasContext {
		return b.check(what, invalidContext)
	}
	return b.check(what, do(b.bufs[h].addr))
}

// Sync waits for all launches and transfers.
func (b *Backend) Sync() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.hasContext {
		return nil
	}
	return b.check("read", b.gpu.sync())
}
