package native

import (
	"testing"
	"time"

	"idlemesh/gpu/device/internal/custom/ir"
)

// simulate returns the time for a number of batches, given the time for an item with scalar and with vector code.
func simulate(t *testing.T, c *chooser, batches int, scalar, vector time.Duration) (total time.Duration) {
	const items = 1000
	for range batches {
		for left := uint32(items); left > 0; {
			usesVectors, count, isTimed := c.next(left)
			if count == 0 || count != left && count%ir.GroupItems != 0 {
				t.Fatalf("a part has %d of %d items", count, left)
			}
			elapsed := time.Duration(count) * [...]time.Duration{scalar, vector}[bit(usesVectors)]
			if isTimed {
				c.record(count, uint64(count), elapsed)
			}
			total, left = total+elapsed, left-count
		}
	}
	return total / items
}

func TestChooserFollowsTheFasterCode(t *testing.T) {
	const batches = 20_000
	c := newChooser()
	for _, times := range [][2]time.Duration{{80, 10}, {10, 30}, {1000, 900}, {100, 800}, {16, 2}} {
		best := batches * min(times[0], times[1])
		if got := simulate(t, &c, batches, times[0], times[1]); got > best+best/10 {
			t.Errorf("with the times %v, the batches take %v, and %v at best", times, got, best)
		}
	}
}

func TestOnePreemptedTrialKeepsVectors(t *testing.T) {
	c := newChooser()
	c.record(ir.GroupItems, 1, time.Millisecond)
	c.record(ir.GroupItems, 1, time.Second)
	if usesVectors, _, _ := c.next(ir.GroupItems); !usesVectors {
		t.Error("the chooser has turned to scalar code")
	}
}
