package opencl

import (
	"bytes"
	"runtime"
	"sync"
	"unsafe"

	"idlemesh/gpu/device/internal/dl"
	"idlemesh/gpu/kernel"
)

// maxPinned is the host memory, in bytes, that unfinished transfers may hold before the host waits for them.
const maxPinned = 32 << 20

// The transfers type keeps the host memory of unfinished transfers in place, because the driver uses it after their
// calls have returned.
type transfers struct {
	sync.Mutex
	pinner runtime.Pinner
	bytes  int
}

// Write copies p into the buffer at off, after all earlier work. It does not wait for that work.
func (b *Backend) Write(h kernel.Buffer, off uint64, p []byte) error {
	return b.check("write", b.eachObject(h, off, p, b.upload))
}

// Read copies from the buffer at off into p, after all earlier work.
func (b *Backend) Read(h kernel.Buffer, off uint64, p []byte) error {
	if err := b.ReadLater(h, off, p); err != nil || len(p) == 0 {
		return err
	}
	return b.Sync()
}

// ReadLater is like Read, but does not wait. The contents of p are valid after a later Sync, or a later Read of at
// least one byte.
func (b *Backend) ReadLater(h kernel.Buffer, off uint64, p []byte) error {
	return b.check("read", b.eachObject(h, off, p, b.download))
}

// Sync waits for all launches and transfers.
func (b *Backend) Sync() error {
	b.transfers.Lock()
	defer b.transfers.Unlock()
	return b.check("read", b.finishTransfersLocked(success))
}

func (b *Backend) finishTransfersLocked(enqueued status) status {
	s := b.finish(enqueued)
	b.transfers.pinner.Unpin()
	b.transfers.bytes = 0
	return s
}

// upload enqueues a copy of p to a memory object. The caller may reuse p at once.
func (b *Backend) upload(mem uintptr, off uint64, p []byte) status {
	if len(p) < maxPinned { // A larger transfer is waited for anyway.
		p = bytes.Clone(p)
	}
	return b.startCopy(b.cl.enqueueWriteBuffer, mem, off, p)
}

// download enqueues a copy from a memory object to p.
func (b *Backend) download(mem uintptr, off uint64, p []byte) status {
	return b.startCopy(b.cl.enqueueReadBuffer, mem, off, p)
}

// startCopy enqueues a copy in either direction. The driver uses p until the next Sync.
func (b *Backend) startCopy(f dl.Func, mem uintptr, off uint64, p []byte) status {
	if len(p) == 0 {
		return success
	}
	t := &b.transfers
	t.Lock()
	defer t.Unlock()
	t.pinner.Pin(&p[0])
	const blocking, overhead = 0, 256
	s := call(f, b.queue, mem, blocking, uintptr(off), uintptr(len(p)), uintptr(unsafe.Pointer(&p[0])), 0, 0, 0)
	if t.bytes += len(p) + overhead; t.bytes >= maxPinned || s != success {
		return b.finishTransfersLocked(s)
	}
	return s
}
