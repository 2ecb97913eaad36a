package node_test

import (
	"time"

	"golang.org/x/sys/unix"
)

// processTime returns the CPU time that this process has used. Benchmarks report it because wall time varies with the
// load on the machine.
func processTime() time.Duration {
	var t unix.Timespec
	if unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t) != nil {
		return 0
	}
	return time.Duration(t.Nano())
}
