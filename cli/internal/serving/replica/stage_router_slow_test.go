//go:build slow

package replica

import (
	"maps"
	"slices"
	"testing"
	"time"
)

// Slow: It generates text on three stages twice for each kind of fault.
func TestStreamsSurviveFaultsOfStages(t *testing.T) {
	for name, c := range map[string]struct {
		fault  func(*stageRig)
		starts [3]int
	}{
		"the middle is lost":   {func(r *stageRig) { r.kill[1](errLost) }, [3]int{1, 2, 1}},
		"two stages are lost":  {func(r *stageRig) { r.kill[1](errLost); r.kill[2](errLost) }, [3]int{1, 2, 2}},
		"the head is lost":     {func(r *stageRig) { r.kill[0](errLost) }, [3]int{2, 2, 2}},
		"there is no spare":    {func(r *stageRig) { r.noSpares = true; r.kill[2](errLost) }, [3]int{2, 2, 2}},
		"responses are missed": {func(r *stageRig) { r.dropNext = [3]bool{true, true, true} }, [3]int{1, 1, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			withStages(t, func(r *stageRig) {
				want, price := r.generate(3, nil)
				got, cost := r.generate(3, func() { c.fault(r) })
				if !slices.EqualFunc(got, want, slices.Equal) || r.starts != c.starts {
					t.Errorf("got %v, want %v; the stages started %v times, want %v", got, want, r.starts, c.starts)
				}
				if price == 0 || cost > price+price/20 || cost < price-price/20 {
					t.Errorf("the streams cost %d, and %d without a fault", cost, price)
				}
			})
		})
	}
}

// Slow: it generates text with a split model.
func TestStagesWorkAtTheSameTime(t *testing.T) {
	withStages(t, func(r *stageRig) {
		took := func(streams int) time.Duration { // The time is virtual.
			began := time.Now()
			r.generate(streams, nil)
			return time.Since(began)
		}
		if one, eight := took(1), took(8); one > 33*3*stageRoundTrip || eight > one*5/4 {
			t.Errorf("one stream took %v and eight took %v", one, eight)
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		together := map[time.Time]int{}
		for _, c := range r.calls {
			if c.MicroBatch != 0 {
				together[c.Began]++
			}
		}
		if !slices.Contains(slices.Collect(maps.Values(together)), 3) {
			t.Error("the three stages never had a micro-batch each")
		}
	})
}
