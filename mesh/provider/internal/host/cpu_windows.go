package host

import (
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

var getSystemTimes = kernel32.NewProc("GetSystemTimes")

func durationOf(t windows.Filetime) time.Duration {
	const tick = 100 * time.Nanosecond
	return time.Duration(uint64(t.HighDateTime)<<32|uint64(t.LowDateTime)) * tick
}

// processCPUTime returns the CPU time of a process, or zero if it has exited.
func processCPUTime(pid int) time.Duration {
	process, err := windows.OpenProcess(windows.PROCESS_QUERY_LIMITED_INFORMATION, false, uint32(pid))
	if err != nil {
		return 0
	}
	defer windows.CloseHandle(process)
	var created, exited, system, user windows.Filetime
	if windows.GetProcessTimes(process, &created, &exited, &system, &user) != nil {
		return 0
	}
	return durationOf(system) + durationOf(user)
}

// A runnableCounter estimates whether workers wait for a CPU. Windows runs a thread of the idle priority class only on
// a CPU that has nothing else to do, so one thread counts as waiting if no CPU has been idle since the previous call.
type runnableCounter struct{ idle, all time.Duration }

// count returns 1 if the CPUs have been idle for less than 1 % of the time since the previous call, and otherwise 0.
func (c *runnableCounter) count([]int) int {
	var idle, system, user windows.Filetime
	ok, _, _ := getSystemTimes.Call(uintptr(unsafe.Pointer(&idle)), uintptr(unsafe.Pointer(&system)),
		uintptr(unsafe.Pointer(&user)))
	if ok == 0 {
		return 0
	}
	was := *c
	c.idle = durationOf(idle)
	c.all = durationOf(system) + durationOf(user) // The system time includes the idle time.
	if 100*(c.idle-was.idle) < c.all-was.all {
		return 1
	}
	return 0
}
