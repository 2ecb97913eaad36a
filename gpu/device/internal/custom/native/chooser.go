package native

import (
	"time"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A chooser decides between scalar and vector code. Vectors are slower if the items of a gang take very different
// paths, which depends on the inputs. The chooser therefore holds a trial now and then: it times a sample of items with
// each code, and the faster one gets a vote.
type chooser struct {
	votes int // for vectors; negative for scalar code
	// pause is the number of items until the next trial.
	pause uint64
	// sample is the number of items in each half of a trial.
	sample uint32
	// scalarCost is the time for a unit of fuel in the first half of the current trial, or zero.
	scalarCost float64
}

const (
	// maxVotes is the number of trials in a row that can change a settled choice. A single one may have been preempted.
	maxVotes = 3
	// sampleTime is long enough to hide the clock's cost and cold caches.
	sampleTime = 20 * time.Microsecond
	maxSample  = 1 << 14
	// settledPause says how much longer than the slower half of a trial the pause takes, once the votes are at an end.
	// Before that, the choice may be wrong, so the pause is only openPause samples.
	settledPause, openPause = 128, 8
	// firstPause is the first pause in items. A smaller launch would spend too much of its time on a trial.
	firstPause = 1 << 10
)

// newChooser returns a chooser that prefers vectors until two trials say otherwise.
func newChooser() chooser { return chooser{votes: 2, pause: firstPause, sample: ir.GroupItems} }

// postpone abandons the current trial.
func (c *chooser) postpone() { c.pause, c.scalarCost = firstPause, 0 }

// next returns the code for the next part of some items, and its length. That is whole groups, or all the items. The
// caller must record a part that is timed.
func (c *chooser) next(items uint32) (usesVectors bool, count uint32, isTimed bool) {
	if c.pause == 0 {
		return c.scalarCost != 0, min(items, c.sample), true
	}
	count = uint32(min(uint64(items), (c.pause+ir.GroupItems-1)/ir.GroupItems*ir.GroupItems))
	c.pause -= min(c.pause, uint64(count))
	return c.votes > 0, count, false
}

// record notes the fuel and the time of one half of a trial.
func (c *chooser) record(items uint32, fuel uint64, elapsed time.Duration) {
	elapsed = max(elapsed, 1)
	cost := float64(elapsed) / float64(max(fuel, 1))
	if c.scalarCost == 0 {
		c.scalarCost = cost
		return
	}
	const clearRatio, maxRatio = 2, 2 * Lanes // A ratio beyond the latter comes from preemption.
	ratio, vote := min(max(cost/c.scalarCost, c.scalarCost/cost), maxRatio), 1
	if cost > c.scalarCost {
		vote = -1
	}
	if ratio > clearRatio && (vote > 0) == (c.votes > 0) {
		vote *= maxVotes
	}
	c.votes = min(max(c.votes+vote, 1-maxVotes), maxVotes)
	c.pause = openPause * uint64(items)
	if c.votes == maxVotes || c.votes == 1-maxVotes {
		c.pause = uint64(settledPause * float64(items) * ratio)
	}
	groups := int64(items) * int64(sampleTime) / int64(elapsed) / ir.GroupItems
	c.sample, c.scalarCost = uint32(min(max(groups, 1)*ir.GroupItems, maxSample)), 0
}
