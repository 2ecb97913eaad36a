//go:build !linux && !darwin && !windows

package host

import "idlemesh/mesh/provider/policy"

// Memory returns zeros, which mean that the machine's memory is unknown.
func Memory() (_ policy.HostMemory, withSwap uint64) { return policy.HostMemory{}, 0 }
