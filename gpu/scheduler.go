package gpu

import (
	"slices"
	"sync"
	"time"
)

// A fairScheduler grants the device to the waiting session that has used the least device time (its virtual time).
// When an idle session returns, its virtual time is raised to the scheduler's, so that it cannot save up device time.
//
// Scheduling is anticipatory. A run submits one command list at a time, so it briefly leaves the queue between lists.
// The device is kept free for that run for anticipationWindow if the run has the lowest virtual time and submitted
// its previous list promptly. Otherwise scheduling would degrade to round-robin, and a run with long command lists
// would get most of the device time.
type fairScheduler struct {
	mu          sync.Mutex
	busy        bool          // commands are running, or the device is reserved
	reservedFor *share        // session that the idle device is reserved for, if any
	virtualTime time.Duration // highest virtual time at which a turn has started
	queue       []*waiter     // in arrival order
}

// A share is one session's scheduling state. Its fields are guarded by fairScheduler.mu.
type share struct {
	virtualTime time.Duration
	lastRelease time.Time // when the session's last turn ended
	prompt      bool      // whether the session last returned within anticipationWindow
	turns       uint64
}

// anticipationWindow is how long the scheduler keeps the device idle while it waits for a session's next command
// list. That is long enough for the CPU work that a guest does between two lists while it generates a token.
const anticipationWindow = 2 * time.Millisecond

type waiter struct {
	*share
	granted chan struct{} // closed when the waiter is granted the device
}

// acquire blocks until s is granted the device. It returns false if stop is closed first.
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

// release ends the turn of s and adds the turn's duration to the virtual time of s.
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

// expire cancels a reservation that s did not use in time, and grants the device to the next waiter.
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

// minVirtualTime returns the index of the first waiter with the lowest virtual time.
func minVirtualTime(queue []*waiter) int {
	best := 0
	for i, k := range queue {
		if k.virtualTime < queue[best].virtualTime {
			best = i
		}
	}
	return best
}
