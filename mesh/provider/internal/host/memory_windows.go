package host

import (
	"unsafe"

	"golang.org/x/sys/windows"

	"idlemesh/mesh/provider/policy"
)

var (
	kernel32             = windows.NewLazySystemDLL("kernel32.dll")
	globalMemoryStatusEx = kernel32.NewProc("GlobalMemoryStatusEx")
)

// memoryStatus mirrors the struct MEMORYSTATUSEX.
type memoryStatus struct {
	length, _                        uint32
	totalPhysical, availablePhysical uint64
	commitLimit                      uint64
	_                                [4]uint64
}

// Memory returns the machine's RAM, and its bytes of RAM and page files together.
func Memory() (_ policy.HostMemory, withSwap uint64) {
	s := memoryStatus{length: uint32(unsafe.Sizeof(memoryStatus{}))}
	if ok, _, _ := globalMemoryStatusEx.Call(uintptr(unsafe.Pointer(&s))); ok == 0 {
		return policy.HostMemory{}, 0
	}
	return policy.HostMemory{Total: s.totalPhysical, Available: s.availablePhysical}, max(s.commitLimit, s.totalPhysical)
}
