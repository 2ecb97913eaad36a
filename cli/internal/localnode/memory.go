package localnode

import "idlemesh/mesh/provider"

// OwnMemory returns how many bytes of device memory the user's own jobs may allocate when the device is the CPU. The
// limit is half of the RAM that the process may use, and at least 1 GiB.
func OwnMemory() uint64 {
	var machine provider.LocalMachine
	return max(machine.Memory().Total/2, 1<<30)
}
