package worker

import (
	"fmt"
	"runtime"
)

// limitThreads keeps the process to n CPU threads, unless n is zero. It must run before a driver starts its own
// threads.
func limitThreads(n int) error {
	if n == 0 || n >= runtime.NumCPU() {
		return nil
	}
	runtime.GOMAXPROCS(min(n, runtime.GOMAXPROCS(0)))
	if err := pinToCPUs(n); err != nil {
		return fmt.Errorf("limit the worker to %d CPUs: %w", n, err)
	}
	return nil
}
