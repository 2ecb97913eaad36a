package cpu

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// Buffers of at least mmapThreshold words are allocated with mmap. On the Go heap, such buffers would raise the GC
// target so far that garbage could grow as large as a model. They would also still count against the process's data
// limit after being freed.
const mmapThreshold = 256 << 10

// allocate returns n zeroed words. The caller must free them with the release function.
func allocate(n uint64) (words []uint32, err error) {
	if n < mmapThreshold {
		words = make([]uint32, n)
	} else {
		b, err := unix.Mmap(-1, 0, int(4*n), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
		if err != nil {
			return nil, err
		}
		words = unsafe.Slice((*uint32)(unsafe.Pointer(&b[0])), n)
	}
	adviseHugePages(words)
	return words, nil
}

// release unmaps or zeroes words, so that their contents do not remain in this process.
func release(words []uint32) {
	if len(words) < mmapThreshold || unix.Munmap(asBytes(words)) != nil {
		clear(words)
	}
}

// adviseHugePages requests 2 MiB pages for a large buffer. Kernels read buffers sequentially, and the hardware
// prefetcher stops at every page boundary.
func adviseHugePages(words []uint32) {
	const page = 2 << 20
	b := asBytes(words)
	skip := -uintptr(unsafe.Pointer(unsafe.SliceData(words))) & (page - 1)
	if uintptr(len(b)) >= skip+page {
		b = b[skip:]
		_ = unix.Madvise(b[:len(b)&^(page-1)], unix.MADV_HUGEPAGE) // a failure only costs speed
	}
}
