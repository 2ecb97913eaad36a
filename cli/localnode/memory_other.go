//go:build !linux

package localnode

// OwnMemory returns the device memory that the CPU backend gives to the owner's own jobs.
func OwnMemory() uint64 { return 8 << 30 }
