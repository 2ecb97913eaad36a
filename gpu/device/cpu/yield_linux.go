package cpu

import "golang.org/x/sys/unix"

// osYield lets other threads that are waiting for this CPU run first.
func osYield() { unix.RawSyscall(unix.SYS_SCHED_YIELD, 0, 0, 0) }
