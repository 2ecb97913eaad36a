package engine

import (
	"sync"
	"time"
)

// An idleClock measures how long a guest has chosen to wait. Time that the host takes from the guest, for example by
// stopping the worker, does not lengthen a sleep. It is safe for concurrent use.
type idleClock struct {
	mu    sync.Mutex
	ended time.Duration // sum of the waits that have ended
	since time.Time     // start of the current wait
	limit time.Duration // most that the current wait can count for; zero if the guest is not waiting
}

// during calls wait, and counts the time that it takes up to limit.
func (c *idleClock) during(limit time.Duration, wait func()) {
	c.mu.Lock()
	c.since, c.limit = time.Now(), limit
	c.mu.Unlock()
	wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended, c.limit = c.ended+min(time.Since(c.since), limit), 0
}

// skip counts a wait that a replay leaves out. The sum saturates at the run's time limit.
func (c *idleClock) skip(wait, timeout time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended += min(wait, timeout-c.ended)
}

func (c *idleClock) millis() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return uint64((c.ended + min(time.Since(c.since), c.limit)).Milliseconds())
}

// idle counts a wait of at most limit that the guest has asked for. A replay does not wait, and counts the limit.
func (r *run) idle(limit time.Duration, wait func()) {
	if r.repeats() {
		r.times.idle.skip(limit, r.spec.Timeout())
		return
	}
	r.times.idle.during(limit, wait)
}
