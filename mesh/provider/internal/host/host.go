// Package host measures the machine that a provider shares with its owner: its memory, and the CPU time that the
// provider's workers get.
//
// The functions are safe for concurrent use. The types are not, unless a method says so.
package host

import (
	"fmt"
	"os"
	"runtime"
	"time"

	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// A CPUUse compares the CPU time that some processes get with what they ask for.
type CPUUse struct {
	Ran      time.Duration // CPU time of all threads
	Runnable int           // threads that run or wait for a CPU now; zero if that is unknown
}

// Local is the machine on which this process runs. Its zero value is usable.
type Local struct {
	cpuTimes map[int]time.Duration // each process's CPU time at the previous call of CPU
	threads  runnableCounter
}

// Memory implements provider.Machine. On Linux, it respects the limits of the process's cgroups.
func (*Local) Memory() policy.HostMemory {
	m, _ := Memory()
	return m
}

// CPU implements provider.Machine. Only Linux and Windows tell whether a process waits for a CPU.
func (m *Local) CPU(pids []int) CPUUse {
	use := CPUUse{Runnable: m.threads.count(pids)}
	times := make(map[int]time.Duration, len(pids))
	for _, pid := range pids {
		times[pid] = processCPUTime(pid)
		use.Ran += max(times[pid]-m.cpuTimes[pid], 0)
	}
	m.cpuTimes = times
	return use
}

// CPUTime returns the CPU time of the given processes.
func CPUTime(pids []int) (total time.Duration) {
	for _, pid := range pids {
		total += processCPUTime(pid)
	}
	return total
}

// Resident returns the resident memory of the given processes. Only Linux reports it.
func Resident(pids []int) (use wire.MemoryUse) {
	if runtime.GOOS != "linux" {
		return use
	}
	_, use.Total = Memory()
	for _, pid := range pids {
		var size, resident uint64
		statm, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid)) // A worker that has just exited uses nothing.
		_, _ = fmt.Sscan(string(statm), &size, &resident)
		use.Used += resident * uint64(os.Getpagesize())
	}
	return use
}
