package engine

import (
	"time"

	"golang.org/x/sys/unix"
)

// A threadClock reads the CPU time of one thread. It can be read from any thread.
type threadClock int32

// thisThread returns the clock of the calling thread. The caller must have called runtime.LockOSThread.
// Linux encodes a thread's CPU clock ID from its thread ID.
func thisThread() threadClock { return threadClock(^unix.Gettid()<<3 | 6) }

func (c threadClock) now() time.Duration {
	var ts unix.Timespec
	if unix.ClockGettime(int32(c), &ts) != nil {
		return 0
	}
	return time.Duration(ts.Nano())
}
