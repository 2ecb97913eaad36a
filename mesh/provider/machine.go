package provider

import (
	"idlemesh/mesh/provider/internal/host"
	"idlemesh/mesh/provider/policy"
)

// A Machine is the computer that a provider shares with its owner.
type Machine interface {
	// Memory returns the RAM now. The zero value means unknown. It must be safe for concurrent use.
	Memory() policy.HostMemory
	// CPU reports how much CPU time the given processes have had, and have waited for, since the previous call. It is
	// called about once a second, and never concurrently.
	CPU(pids []int) CPUUse
}

// A CPUUse compares the CPU time that some processes get with what they ask for.
type CPUUse = host.CPUUse

// LocalMachine is the Machine on which this process runs. Its zero value is usable.
type LocalMachine = host.Local
