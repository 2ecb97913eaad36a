package worker

import (
	"fmt"
	"runtime"

	"idlemesh/sandbox/frame"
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

// compileThreads returns the value for engine.Config.CompileThreads. A tenant's module gets the small default, because
// nobody pays for compiling, and a hostile function can take much memory on each thread.
func compileThreads(s frame.Setup) int {
	const memoryPerThread = 128 << 20
	if !s.Trusted {
		return 0
	}
	return min(runtime.GOMAXPROCS(0), int(s.Memory/memoryPerThread))
}
