package machine

import (
	"strings"
	"testing"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

func TestOnlyLiveHostTensorsCountTowardsTheLimit(t *testing.T) {
	m, a := New(nil), array.New(array.Int64, 1<<17)
	add := func(collect bool) error {
		return abort.Catch(func() {
			for range maxHostBytes/(8*a.Len()) + 1 {
				mark := m.Mark()
				m.Static(a)
				if collect {
					m.Collect(mark)
				}
			}
		})
	}
	if err := add(true); err != nil {
		t.Errorf("with every tensor collected: %v", err)
	}
	if err := add(false); err == nil || !strings.Contains(err.Error(), "exceed 768 MiB") {
		t.Errorf("with every tensor live: %v", err)
	}
}

func TestPlansAreBounded(t *testing.T) {
	m, traces := New(nil), 0
	run := func(n int) {
		m.Run([]*array.Array{array.New(array.Int64, n)}, func(in []*Value) []*Value {
			traces++
			return []*Value{m.Eval(func(in []*array.Array) *array.Array { return in[0] }, in[0])}
		})
	}
	expect := func(what string, want int, sizes ...int) {
		traces = 0
		for _, n := range sizes {
			run(n)
		}
		if traces != want {
			t.Errorf("%s: %d traces, want %d", what, traces, want)
		}
	}
	expect("a plan that is too large to keep", 2, maxPlanBytes/8, maxPlanBytes/8)
	for n := range maxPlans + 1 {
		expect("a new shape, twice", 1, n, n)
	}
	expect("the oldest shape that is still kept", 0, 1)
	expect("the evicted shape", 1, 0)

	const large = maxPlanBytes / 8 * 3 / 8 // A plan counts its one result, of this length, and some overhead.
	for n := range maxKeptBytes / (8 * large) {
		expect("a new large shape", 1, large+n)
	}
	expect("a large shape that is still kept", 0, large)
	expect("large shapes beyond the memory for plans", 2, large-1, large-2)
	expect("the large shape that was used longest ago", 1, large+1)
}
