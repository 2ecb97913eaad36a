//go:build slow

package wasmbin

import (
	"testing"
)

// TestStopDoesNotDependOnSlices checks that a run that exhausts its fuel stops at the same point, no matter how much
// fuel the host grants at each refill.
//
// Slow: It runs every endless module with slices as short as one unit of fuel.
func TestStopDoesNotDependOnSlices(t *testing.T) {
	b := newHarness(t, false)
	for what, wasm := range endless() {
		var first runResult
		wasm = rewrite(t, wasm)
		held, err := b.rt.CompileModule(t.Context(), wasm) // keeps the compiled code cached for all runs
		if err != nil {
			t.Fatal(err)
		}
		slices := []int64{1, 777, 1 << 40}
		if long() {
			slices = append(slices, 2, 10_000, 100_000)
		}
		for _, slice := range slices {
			b.slice, b.limit = slice, 200_000
			got := b.run(t, wasm)
			if slice == 1 {
				first = got
			}
			if got != first {
				t.Errorf("%s, slices of %d: %+v, want %+v", what, slice, got, first)
			}
		}
		held.Close(t.Context())
	}
}

// TestEndlessIsStopped checks that endless programs are stopped, and exceed their fuel limit only slightly.
//
// Slow: it runs endless loops until they are stopped.
func TestEndlessIsStopped(t *testing.T) {
	b := newHarness(t, false)
	b.slice, b.limit = 10_000, 3_000_000
	for what, wasm := range endless() {
		t.Run(what, func(t *testing.T) {
			got := b.run(t, rewrite(t, wasm))
			if got.exit != outOfFuel && got.exit != tooDeep {
				t.Fatalf("it ended with %+v", got)
			}
			if over := got.fuel - b.limit; got.exit == outOfFuel && over > 3*maxUnchecked {
				t.Errorf("exceeded the fuel limit by %d", over)
			}
		})
	}
}
