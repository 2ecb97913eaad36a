package cpu

import "sync/atomic"

// A rangeQueue hands out ranges of work to threads, which take them from both ends. Long ranges are the most efficient,
// but the last ones are short, so that threads of unequal speed finish together.
type rangeQueue struct {
	claim           atomic.Uint64 // as in workerPool
	period, longest int
	do              func(o *call, lo, hi int)
}

// forQueue invokes the callback in parallel for ranges that cover [0, n). A range has at most the given length, and
// crosses no multiple of period.
func (o *call) forQueue(n, period, longest int, do func(o *call, lo, hi int)) {
	q := &o.queue
	q.period, q.longest, q.do = period, longest, do
	q.claim.Store(uint64(n))
	o.forBlocks(min(o.threads, n), func(o *call, thread int) {
		for !stopped(o.stop) {
			lo, hi := o.queue.take(thread%2 == 1, o.threads)
			if lo == hi {
				return
			}
			o.queue.do(o, lo, hi)
		}
	})
}

// take claims a range, which is empty if no work is left.
func (q *rangeQueue) take(fromBack bool, threads int) (lo, hi int) {
	for {
		c := q.claim.Load()
		first, left := int(c>>32), int(c&unclaimed)
		if left == 0 {
			return 0, 0
		}
		inPeriod := pick(fromBack, (first+left-1)%q.period+1, q.period-first%q.period)
		n := min(inPeriod, q.longest, max(1, left/pick(threads > 1, threads+1, 1)))
		lo, rest := first, c-uint64(n)+uint64(n)<<32
		if fromBack {
			lo, rest = first+left-n, c-uint64(n)
		}
		if q.claim.CompareAndSwap(c, rest) {
			return lo, lo + n
		}
	}
}
