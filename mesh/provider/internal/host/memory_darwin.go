package host

import (
	"golang.org/x/sys/unix"

	"idlemesh/mesh/provider/policy"
)

// Memory returns the machine's RAM. It does not count swap, which macOS sizes on demand.
func Memory() (m policy.HostMemory, withSwap uint64) {
	m.Total, _ = unix.SysctlUint64("hw.memsize") // A failure leaves the memory unknown.
	// The command memory_pressure prints this value as the system-wide free percentage.
	percent, err := unix.SysctlUint32("kern.memorystatus_level")
	if err != nil {
		percent = 50
	}
	m.Available = m.Total / 100 * uint64(percent)
	return m, m.Total
}
