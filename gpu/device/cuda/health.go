package cuda

import (
	"maps"
	"slices"
	"unsafe"
)

// contextMemory is the device memory that a process needs besides its buffers. A CUDA context takes up to 555 MiB on
// the largest GPUs, and freed buffers are pooled.
const contextMemory = 576<<20 + maxPooledBytes

// Count returns the number of GPUs that the driver reports, including any that Open would reject.
func Count() int {
	name, _ := libraryNames()
	d, err := loadDriver(name)
	if err != nil {
		return 0
	}
	var n int32
	var r result
	r.then(d.init, 0)
	r.then(d.deviceGetCount, uintptr(unsafe.Pointer(&n)))
	return int(n)
}

// UUID returns the GPU's UUID as NVML and nvidia-smi print it, or "" if the driver does not report it. Unlike the
// GPU's index, it stays the same when another GPU disappears.
func (b *Backend) UUID() string { return b.uuid }

// ContextMemory returns the bytes of device memory that each process on the GPU needs for itself. Info.VRAM already
// leaves room for one process.
func (b *Backend) ContextMemory() uint64 {
	return min(contextMemory+b.gpu.graphs.memory(), b.total-b.vram)
}

// Exclusive reports whether the GPU is in exclusive-process mode, in which only one process at a time can have a
// context.
func (b *Backend) Exclusive() bool { return b.exclusive }

// Prepare creates the context and has the driver compile every kernel, which also fills the driver's JIT cache.
func (b *Backend) Prepare() error { return b.Compile(func(int, int, string) {}) }

// Compile creates the context and has the driver compile every kernel. It calls report before each kernel, and that
// callback must not use b.
func (b *Backend) Compile(report func(done, total int, name string)) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.createContextLocked(); err != nil {
		return err
	}
	for i, name := range slices.Sorted(maps.Keys(b.kernels)) {
		report(i, len(b.kernels), name)
		_, _ = b.compile(name) // Some fast kernels need a newer GPU. A launch reports the error of any other.
	}
	return nil
}

// FreeMemory returns the bytes of device memory that no process uses. It requires a context, and reports whether the
// driver answered.
func (b *Backend) FreeMemory() (free uint64, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.gpu.enter()
	defer b.gpu.leave()
	free, ok = b.gpu.freeMemory()
	return free, ok && r == success
}

// freeMemory is FreeMemory for a context that is current.
func (d *device) freeMemory() (free uint64, ok bool) {
	var total uint64
	r := call(d.memGetInfo, uintptr(unsafe.Pointer(&free)), uintptr(unsafe.Pointer(&total)))
	return free, r == success
}
