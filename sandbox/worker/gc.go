package worker

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// gcPercent returns the GC target of a worker that runs guests, given its live heap in bytes. A large heap is mostly a
// decoded module, so Go's default would hold tens of megabytes for nothing. A small heap needs a fixed headroom, or a
// series of short runs would spend most of its CPU time in the collector.
func gcPercent(live uint64) int {
	const headroom, least, most = 8 << 20, 30, 200
	return int(min(max(100*headroom/max(live, 1), least), most))
}

// tuneGC applies gcPercent now and after every later collection. The argument is the target that it applied last.
func tuneGC(previous int) {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	percent := gcPercent(live[0].Value.Uint64())
	if percent != previous { // SetGCPercent stops the world.
		debug.SetGCPercent(percent)
	}
	// The object holds a pointer, because the runtime may batch tiny pointer-free objects and never clean them up.
	runtime.AddCleanup(new(*byte), tuneGC, percent)
}
