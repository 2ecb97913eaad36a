package engine

import (
	"unsafe"

	"golang.org/x/sys/windows"
)

// A region is reserved address space whose prefix is committed. Only committed pages count against a job object's
// memory limit.
type region []byte

func reserve(n uint64) region {
	if n == 0 {
		return region{}
	}
	addr, err := windows.VirtualAlloc(0, uintptr(n), windows.MEM_RESERVE, windows.PAGE_NOACCESS)
	if err != nil {
		return nil
	}
	return unsafe.Slice((*byte)(unsafe.Add(nil, addr)), n)
}

func (r region) address() uintptr { return uintptr(unsafe.Pointer(unsafe.SliceData(r))) }

// grow makes the first n bytes accessible and returns them, or nil if the system refuses.
func (r region) grow(n uint64) []byte {
	if n > uint64(len(r)) || r == nil {
		return nil
	}
	if n > 0 {
		if _, err := windows.VirtualAlloc(r.address(), uintptr(n), windows.MEM_COMMIT, windows.PAGE_READWRITE); err != nil {
			return nil
		}
	}
	return r[:n:n]
}

func (r region) free() {
	if len(r) > 0 {
		_ = windows.VirtualFree(r.address(), 0, windows.MEM_RELEASE) // cannot fail, because r is a whole reservation
	}
}
