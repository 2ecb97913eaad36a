package localnode

import (
	"syscall"
)

// OwnMemory returns how many bytes of device memory the user's own jobs may allocate when the device is the CPU. The
// limit is half of the machine's RAM, and at least 1 GiB.
func OwnMemory() uint64 {
	var info syscall.Sysinfo_t
	_ = syscall.Sysinfo(&info) // On failure info stays zero, and the minimum applies.
	return max(uint64(info.Totalram)*uint64(info.Unit)/2, 1<<30)
}
