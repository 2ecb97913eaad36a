//go:build slow

package simt

import (
	"testing"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// Slow: It plans thousands of commands of the largest sizes.
func TestNoLaunchIsLong(t *testing.T) {
	fast := map[string]bool{}
	for _, name := range FastNames() {
		fast[name] = true
	}
	plans := []*Plan{{GroupSize: SmallGroup}, {GroupSize: LargeGroup}, {GroupSize: LargeGroup, Fast: fast, Eager: true}}
	commands := 0
	for _, spec := range kernel.Specs {
		all := extremes(spec.Op)
		commands += len(all)
		if len(all) == 0 {
			t.Errorf("smallest has no valid command for %s", spec.Name)
		}
		for c := range all {
			for _, p := range plans {
				p.Reset()
				p.Function = func(string) (uint64, error) { return 1, nil }
				p.Add(&c, [4]uint64{})
				if n := leastLaunches(p); p.Err != nil || n > 1<<20 {
					t.Fatalf("%s needs %d launches: %v", selftest.Describe(c), n, p.Err)
				}
				p.Finish(p.ScratchSize(0))
				if steps := longest(t, p); steps == 0 || steps > maxSteps {
					t.Errorf("%s with %d threads and fast path %q: a launch has %d steps",
						selftest.Describe(c), p.GroupSize, p.fast, steps)
				}
			}
		}
	}
	t.Logf("%d commands", commands)
}
