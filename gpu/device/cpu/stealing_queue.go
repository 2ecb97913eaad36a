package cpu

import "sync/atomic"

// A stealingQueue gives each thread a range of units to take in order, so that it can reuse what neighbouring units
// share. A thread that has finished its own takes the last units of the others.
type stealingQueue struct {
	ranges []unitRange
}

type unitRange struct {
	claim atomic.Uint64 // as in workerPool
	_     [56]byte      // Each range has a cache line of its own.
}

// reset divides the units in [0, n) evenly among the threads.
func (q *stealingQueue) reset(n, threads int) {
	if cap(q.ranges) < threads {
		q.ranges = make([]unitRange, threads)
	}
	q.ranges = q.ranges[:threads]
	for i := range q.ranges {
		lo, hi := i*n/threads, (i+1)*n/threads
		q.ranges[i].claim.Store(uint64(lo)<<32 | uint64(hi-lo))
	}
}

// take claims a unit for a thread, and reports false if none is left.
func (q *stealingQueue) take(thread int) (unit int, ok bool) {
	for i := range q.ranges {
		claim := &q.ranges[(thread+i)%len(q.ranges)].claim
		for c := claim.Load(); c&unclaimed != 0; c = claim.Load() {
			first, left := int(c>>32), int(c&unclaimed)
			if i == 0 && claim.CompareAndSwap(c, c-1+1<<32) {
				return first, true
			}
			if i > 0 && claim.CompareAndSwap(c, c-1) {
				return first + left - 1, true
			}
		}
	}
	return 0, false
}
