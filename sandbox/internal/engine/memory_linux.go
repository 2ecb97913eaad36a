package engine

import "golang.org/x/sys/unix"

// A region is reserved address space whose prefix is accessible. Reserved pages count against no limit, including
// RLIMIT_DATA, until they are made writable.
type region []byte

func reserve(n uint64) region {
	if n == 0 {
		return region{}
	}
	b, err := unix.Mmap(-1, 0, int(n), unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANON|unix.MAP_NORESERVE)
	if err != nil {
		return nil
	}
	// Ask for 2 MiB huge pages, because on some virtual machines the first touch of each small page takes 25 µs.
	_ = unix.Madvise(b, unix.MADV_HUGEPAGE) // on failure, memory is only slower
	return b
}

// grow makes the first n bytes accessible and returns them, or nil if the system refuses.
func (r region) grow(n uint64) []byte {
	if n > uint64(len(r)) || r == nil {
		return nil
	}
	// A huge page must be accessible as a whole before its first touch, so a large memory grows by whole huge pages.
	// The guest cannot reach the excess, because its accesses are checked against the length of the returned slice.
	const hugePage, large = 2 << 20, 8 << 20
	end := n
	if n > large {
		end = min((n+hugePage-1)&^(hugePage-1), uint64(len(r)))
	}
	if n > 0 && unix.Mprotect(r[:end], unix.PROT_READ|unix.PROT_WRITE) != nil {
		return nil
	}
	return r[:n:n]
}

func (r region) free() {
	if len(r) > 0 {
		_ = unix.Munmap(r) // cannot fail, because r is a whole mapping
	}
}
