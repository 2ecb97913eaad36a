//go:build !linux

package localnode

// OwnMemory returns how many bytes of device memory the user's own jobs may allocate when the device is the CPU.
func OwnMemory() uint64 { return 8 << 30 }
