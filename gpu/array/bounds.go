package array

import (
	"math"

	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// An array of integers carries bounds, which each operation deduces without looking at the elements. They save a wait
// when the integers are positions, and let an Int64 array stay in 32 bits while that is exact.

// An interval holds the integers from low to high, both included.
type interval struct{ low, high float64 }

// maxExact is where float64 begins to round integers, so bounds beyond it say nothing.
const maxExact = 1 << 53

func between(low, high int) interval { return interval{float64(low), float64(high)} }

func (i interval) magnitude() float64 { return max(-i.low, i.high) }

func (i interval) union(j interval) interval { return interval{min(i.low, j.low), max(i.high, j.high)} }

func (i interval) contains(j interval) bool { return i.low <= j.low && j.high <= i.high }

func (i interval) times(j interval) interval {
	a, b, c, d := i.low*j.low, i.low*j.high, i.high*j.low, i.high*j.high
	return interval{min(a, b, c, d), max(a, b, c, d)}
}

func (i interval) fitsInt32() bool { return i.low >= math.MinInt32 && i.high <= math.MaxInt32 }

// in returns the bounds of results in a type, which are all of its range if they may have wrapped.
func (i interval) in(t DType) interval {
	if limits := t.limits(); !limits.contains(i) || i.magnitude() >= maxExact {
		return limits
	}
	return i
}

// combined returns the bounds of a binary function's exact results.
func (i interval) combined(f kernel.Function, j interval) interval {
	const longestShift = 62
	both, power := i.union(j), func(n float64) float64 { return float64(uint64(1) << int(min(max(n, 0), longestShift))) }
	switch {
	case f == kernel.Plus:
		return interval{i.low + j.low, i.high + j.high}
	case f == kernel.Minus:
		return interval{i.low - j.high, i.high - j.low}
	case f == kernel.Times:
		return i.times(j)
	case f == kernel.Least:
		return interval{both.low, min(i.high, j.high)}
	case f == kernel.Most:
		return interval{max(i.low, j.low), both.high}
	case f == kernel.Over && j.low > 0 && i.magnitude() < maxExact:
		return interval{min(i.low, 0), math.Ceil(max(i.high, 0) / j.low)}
	case f == kernel.Over:
		return interval{-i.magnitude(), i.magnitude()}
	case f == kernel.Modulo:
		return interval{min(j.low+1, 0), max(j.high-1, 0)}
	case f == kernel.ShiftLeft:
		return i.times(interval{0, power(j.high)})
	case f == kernel.ShiftRight && i.magnitude() < maxExact:
		return interval{min(i.low, 0), math.Floor(max(i.high, 0) / power(j.low))}
	case f == kernel.ShiftRight:
		return i
	case f == kernel.BitAnd && i.low >= 0 && (j.low < 0 || i.high <= j.high):
		return interval{0, i.high}
	case f == kernel.BitAnd && j.low >= 0:
		return interval{0, j.high}
	case both.low >= 0:
		return interval{0, 2 * both.high}
	}
	return interval{-2 * both.magnitude(), 2 * both.magnitude()}
}

// storageFor returns the type in which the device computes with elements of t that lie within bounds.
func (t DType) storageFor(bounds interval) kernel.DType {
	if t == Int64 && bounds.fitsInt32() {
		return kernel.I32
	}
	return t.storage()
}

// integers returns the array of a tensor whose elements lie within bounds, or have wrapped.
func integers(t DType, tensor *lazy.Tensor, bounds interval) *Array {
	a := newArray(t, tensor)
	a.bounds = bounds.in(t)
	return a
}

// within returns a with bounds that the caller knows.
func (a *Array) within(bounds interval) *Array {
	b := *a
	b.bounds = bounds.in(a.dtype)
	return &b
}

// measured returns the integers a, of which there are some, with their true bounds. It waits for the device, unless
// an earlier call has done so for the same elements.
func (a *Array) measured() *Array {
	extremes := a.re.Extremes.Load()
	if extremes == nil {
		extremes = (*[2]float64)(Stack(0, a.Min(), a.Max()).readAs[float64](0, 2))
		a.re.Extremes.Store(extremes)
	}
	b := *a
	b.bounds = interval{extremes[0], extremes[1]}
	if b.bounds.magnitude() >= maxExact { // Rounding may have moved either end inwards.
		b.bounds = interval{extremes[0] - math.Abs(extremes[0])/maxExact*2, extremes[1] + math.Abs(extremes[1])/maxExact*2}
	}
	return &b
}
