package array_test

import (
	"math"
	"math/big"
	"math/rand/v2"
	"testing"

	"idlemesh/gpu/array"
)

// drawTerms returns floats from a narrow or a wide range of exponents, of which some cancel others.
func drawTerms[T float32 | float64](random *rand.Rand, least, most int) (terms []T) {
	low := least + random.IntN(most-least)
	spread := 1 + random.IntN([]int{3, 60, most - least}[random.IntN(3)])
	for range 1 + random.IntN(12) {
		significand := []float64{1, 1.5, 1 + random.Float64()}[random.IntN(3)]
		x := T(math.Ldexp(significand*float64(1-2*random.IntN(2)), min(low+random.IntN(spread), most-1)))
		terms = append(terms, x)
		if random.IntN(4) == 0 {
			terms = append(terms, -terms[random.IntN(len(terms))])
		}
	}
	return terms
}

func testFloatSums[T float32 | float64](t *testing.T, least, most int, round func(*big.Float) T) {
	const cells = 5000
	random, sums, want := rand.New(rand.NewPCG(1, 2)), array.NewFloatSums[T](cells), []T{}
	for cell := range cells {
		exact := new(big.Float).SetPrec(2200)
		for _, x := range drawTerms[T](random, least, most) {
			sums.Add(cell, x)
			exact.Add(exact, big.NewFloat(float64(x)))
		}
		want = append(want, round(exact))
	}
	for cell, have := range must(sums.Array().Float64s()) {
		if have != float64(want[cell]) {
			t.Fatalf("cell %d is %x, want %x", cell, have, want[cell])
		}
	}
}

func TestFloatSumsAreRoundedOnce(t *testing.T) {
	testFloatSums(t, -149, 128, func(x *big.Float) float32 { rounded, _ := x.Float32(); return rounded })
	testFloatSums(t, -1074, 1024, func(x *big.Float) float64 { rounded, _ := x.Float64(); return rounded })
}
