package fourier

import (
	"math"
	"slices"
)

const (
	// maxRadix is the largest butterfly, and so the largest prime factor that needs no convolution.
	maxRadix = 128
	// stageRadix is where a stage's arithmetic takes about as long as its pass over memory.
	stageRadix = 20
	// lastRadix is larger, because it is also the width of the narrowest matrices of the other stages.
	lastRadix = 64
)

// factorise writes n as a product of radices, in descending order, and a last one. It reports false if n has a prime
// factor above maxRadix.
func factorise(n int) (radices []int, last int, ok bool) {
	if n <= maxRadix {
		return nil, n, true
	}
	last = nearestDivisor(n, min(lastRadix, math.Sqrt(float64(n))))
	for rest := n / last; rest > 1; {
		stages := max(1, math.Round(math.Log(float64(rest))/math.Log(stageRadix)))
		radix := nearestDivisor(rest, math.Round(math.Pow(float64(rest), 1/stages)))
		if radix == 1 {
			return nil, 0, false
		}
		radices = append(radices, radix)
		rest /= radix
	}
	slices.Sort(radices)
	slices.Reverse(radices)
	return radices, last, true
}

// nearestDivisor returns the divisor of n from 2 to maxRadix whose ratio to the target is nearest to one. It returns 1
// if there is none.
func nearestDivisor(n int, target float64) int {
	best, bestRatio := 1, math.Inf(1)
	for d := 2; d <= maxRadix; d++ {
		if ratio := max(float64(d)/target, target/float64(d)); n%d == 0 && ratio < bestRatio {
			best, bestRatio = d, ratio
		}
	}
	return best
}
