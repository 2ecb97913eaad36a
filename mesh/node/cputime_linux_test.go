package node_test

import (
	"time"

	"golang.org/x/sys/unix"
)

// processTime returns this process's CPU time, which, unlike wall time, does not depend on other processes.
func processTime() time.Duration {
	var t unix.Timespec
	if unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t) != nil {
		return 0
	}
	return time.Duration(t.Nano())
}
