//go:build !linux

package engine

import "time"

// A threadClock falls back to wall time on platforms where one thread cannot read another thread's CPU time.
type threadClock time.Time

func thisThread() threadClock { return threadClock(time.Now()) }

func (c threadClock) now() time.Duration { return time.Since(time.Time(c)) }
