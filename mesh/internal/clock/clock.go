// Package clock gives a node a wall clock that does not jump until other nodes confirm the jump.
//
// Deadlines in a mesh are wall-clock times, so a clock that jumps ahead would expire jobs and delete their data. A
// Clock follows the system clock while that agrees with the monotonic clock. After a jump or a suspend it keeps
// counting on the monotonic clock, until its owner has compared both with other nodes. A Clock is safe for concurrent
// use.
package clock

import (
	"slices"
	"sync"
	"time"
)

const (
	// MaxSkew is the largest difference between two clocks that a mesh tolerates.
	MaxSkew = 30 * time.Second
	// maxStep is the largest step of the system clock that a Clock follows at once.
	maxStep = 10 * time.Second
)

// A Clock is a node's wall clock.
type Clock struct {
	system func() time.Time
	jumped chan struct{}

	mu       sync.Mutex
	wall     time.Time // the time in use at the anchor, without a monotonic reading
	anchor   time.Time // a reading of the monotonic clock
	detached bool
}

// New returns a Clock that starts at the time of the given system clock.
func New(system func() time.Time) *Clock {
	return &Clock{system: system, jumped: make(chan struct{}, 1), wall: system().Round(0), anchor: time.Now()}
}

// Now returns the time in use.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	system, monotonic := c.system(), time.Now()
	steady := c.wall.Add(monotonic.Sub(c.anchor))
	if system.Sub(steady).Abs() <= maxStep {
		c.wall, c.anchor, c.detached = system.Round(0), monotonic, false
		return system
	}
	if !c.detached {
		c.detached = true
		select {
		case c.jumped <- struct{}{}:
		default:
		}
	}
	return steady
}

// System returns the time of the system clock.
func (c *Clock) System() time.Time { return c.system().Round(0) }

// Detached reports whether the time in use is not that of the system clock.
func (c *Clock) Detached() bool {
	c.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.detached
}

// Jumped returns a channel that receives a value when Now has noticed a jump of the system clock.
func (c *Clock) Jumped() <-chan struct{} { return c.jumped }

// Set makes t the time in use. The Clock follows the system clock again if t is its time.
func (c *Clock) Set(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wall, c.anchor, c.detached = t.Round(0), time.Now(), true
}

// Agreed returns the median of the first group of at least quorum times that lie within MaxSkew of each other, as in
// Marzullo's algorithm. If the quorum is a majority, a minority cannot move the result by more than MaxSkew.
func Agreed(times []time.Time, quorum int) (time.Time, bool) {
	sorted := slices.SortedFunc(slices.Values(times), time.Time.Compare)
	for i, first := range sorted {
		end := i
		for end < len(sorted) && sorted[end].Sub(first) <= MaxSkew {
			end++
		}
		if end-i >= quorum {
			return sorted[(i+end)/2], true
		}
	}
	return time.Time{}, false
}
