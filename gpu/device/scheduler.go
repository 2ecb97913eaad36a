package device

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A fairScheduler shares a device between sessions by fair queueing. It grants the device to the waiting session with
// the lowest virtual time, which is the device time that the session has used. A session that was idle has its
// virtual time raised to the scheduler's, so that it cannot save up device time.
//
// Scheduling is anticipatory. A session submits one command list at a time, so it briefly leaves the queue between
// lists. If it has the lowest virtual time and submitted its previous list promptly, the device stays reserved for it
// for anticipationWindow. Otherwise scheduling would degrade to round-robin, and a session with long command lists
// would get most of the device time.
type fairScheduler struct {
	mu          sync.Mutex
	busy        bool          // commands are running, or the device is reserved
	reservedFor *share        // session that the idle device is reserved for, if any
	virtualTime time.Duration // highest virtual time of any session when it was granted the device
	recent      []*share      // sessions that may have used the device within contentionWindow
	queue       []*waiter     // sessions waiting for the device, in arrival order
}

// A share is one session's scheduling state.
type share struct {
	busy   atomic.Uint64 // nanoseconds of device time that the session's finished commands took
	failed error         // first error of commands that ran asynchronously; guarded by queue.mu

	// The other fields are guarded by fairScheduler.mu.
	virtualTime time.Duration
	lastRelease time.Time // when the session last released the device
	// prompt is true if the session's latest request for the device came within anticipationWindow of its last
	// release.
	prompt bool
	turns  uint64
}

// anticipationWindow is how long the scheduler keeps the device idle while it waits for a session's next command
// list. That covers the CPU work that an LLM program does between two lists while it generates a token.
const anticipationWindow = 2 * time.Millisecond

type waiter struct {
	*share
	granted chan struct{} // closed when the waiter is granted the device
}

// acquire blocks until the session that owns s has exclusive use of the device. It returns false if stop is closed
// first.
func (t *fairScheduler) acquire(s *share, stop <-chan struct{}) bool {
	t.mu.Lock()
	s.prompt = time.Since(s.lastRelease) <= anticipationWindow
	if t.reservedFor == s || !t.busy {
		t.reservedFor, t.busy = nil, true
		t.virtualTime = max(t.virtualTime, s.virtualTime)
		s.virtualTime = t.virtualTime
		t.mu.Unlock()
		return true
	}
	s.virtualTime = max(s.virtualTime, t.virtualTime)
	k := &waiter{s, make(chan struct{})}
	t.queue = append(t.queue, k)
	t.mu.Unlock()
	select {
	case <-k.granted:
		return true
	case <-stop:
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.queue, k)
	if i < 0 { // The device was granted just as stop closed, so pass it on.
		t.nextLocked()
		return false
	}
	t.queue = slices.Delete(t.queue, i, i+1)
	return false
}

// release gives up the device and charges the duration took to the session that owns s. The device goes to the next
// waiting session, unless this session has used less device time and is expected to submit again at once.
func (t *fairScheduler) release(s *share, took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s.virtualTime += took
	s.lastRelease = time.Now()
	s.turns++
	if len(t.queue) > 0 && s.prompt && s.virtualTime < t.queue[minVirtualTime(t.queue)].virtualTime {
		t.reservedFor = s
		turn := s.turns
		time.AfterFunc(anticipationWindow, func() { t.expire(s, turn) })
		return
	}
	t.nextLocked()
}

// charge adds device time to a session that need not hold the device.
func (t *fairScheduler) charge(s *share, took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s.virtualTime += took
}

// contentionWindow is how long after its last command list a session still counts as competing for the device.
const contentionWindow = time.Second

// isContended reports whether another session competes with s, which holds the device.
func (t *fairScheduler) isContended(s *share) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.recent = slices.DeleteFunc(t.recent, func(other *share) bool {
		return other == s || time.Since(other.lastRelease) > contentionWindow
	})
	t.recent = append(t.recent, s)
	return len(t.recent) > 1 || len(t.queue) > 0
}

// leave notes that a session has ended.
func (t *fairScheduler) leave(s *share) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.recent = slices.DeleteFunc(t.recent, func(other *share) bool { return other == s })
}

// expire runs when the device has been kept idle for session s for anticipationWindow. If s has not used it since,
// expire cancels the reservation and grants the device to the next waiting session.
func (t *fairScheduler) expire(s *share, turn uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.reservedFor == s && s.turns == turn {
		t.reservedFor = nil
		t.nextLocked()
	}
}

func (t *fairScheduler) nextLocked() {
	if t.busy = len(t.queue) > 0; !t.busy {
		return
	}
	i := minVirtualTime(t.queue)
	k := t.queue[i]
	t.queue = slices.Delete(t.queue, i, i+1)
	t.virtualTime = max(t.virtualTime, k.virtualTime)
	close(k.granted)
}

// minVirtualTime returns the index of the waiting session that has been charged the least device time. Ties go to the
// earliest arrival.
func minVirtualTime(queue []*waiter) int {
	best := 0
	for i, k := range queue {
		if k.virtualTime < queue[best].virtualTime {
			best = i
		}
	}
	return best
}
