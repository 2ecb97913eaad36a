//go:build slow

package array_test

import (
	"fmt"
	"testing"

	"idlemesh/gpu/array"
)

// Slow: its arrays have more positions than float32 can count.
func TestPositionsBeyondFloat32(t *testing.T) {
	const n = 1<<24 + 5
	positions := vector(n-2, 0x808081, -4)
	x := array.Zeros(n).AddAt(vector(3.0, 1, 2), positions)
	have := fmt.Sprint(x.At(positions), x.At("-5:"), x.ArgMax(0), x.Less(3).Sum().Sub(1))
	if want := fmt.Sprint("[3 1 2] [0 2 0 3 0] ", n-2, n-2); have != want {
		t.Errorf("got %s, want %s", have, want)
	}
}

// Slow: its filter is too long for one command.
func TestLongFilter(t *testing.T) {
	const taps = 70_001
	rng := array.NewRandom(1)
	x, filter := rng.Integers(-9, 9, taps+2), rng.Integers(-9, 9, taps)
	windows := array.Stack(0, x.At(":-2"), x.At("1:-1"), x.At("2:"))
	have, want := x.Convolve(filter, "valid"), windows.Mul(filter.Flip(0)).Sum(1)
	if have.Err() != nil || have.String() != want.String() {
		t.Errorf("got %v, want %v", have, want)
	}
}
