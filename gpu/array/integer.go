package array

import (
	"math"
	"math/bits"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/kernel"
)

// Kernels compute in float32, which holds every integer up to 2^24. An integer array therefore carries bounds, which
// each operation deduces without looking at the elements. While a result stays within 2^24, it is computed like a
// float. Otherwise it has two limbs, high·2^16 + low, with a signed high and an unsigned low limb. Every step on limbs
// is exact, and the result wraps as int32 does. The file origin.go reports such an overflow.

const (
	maxExact = 1 << 24
	limbBits = 16
	limbBase = 1 << limbBits
	byteBits = 8
	byteBase = 1 << byteBits
)

// An interval holds the integers from low to high, both included.
type interval struct{ low, high int }

func anyInt32() interval { return interval{math.MinInt32, math.MaxInt32} }

func (i interval) magnitude() int { return max(-i.low, i.high) }

func (i interval) isExact() bool { return i.magnitude() <= maxExact }

func (i interval) union(j interval) interval { return interval{min(i.low, j.low), max(i.high, j.high)} }

func (i interval) contains(j interval) bool { return i.union(j) == i }

func (i interval) times(j interval) interval {
	a, b, c, d := i.low*j.low, i.low*j.high, i.high*j.low, i.high*j.high
	return interval{min(a, b, c, d), max(a, b, c, d)}
}

// integers returns the array of a tensor with whole numbers.
func integers(t *lazy.Tensor, bounds interval) *Array {
	return (&Array{dtype: Int32, bounds: bounds}).addPart(t)
}

// fromLimbs returns the Int32 array high·2^16 + low, for limbs that are within their 16 bits. The bounds are those of
// the mathematical result, before it wraps to int32. Values that are small enough are joined into one float32 part.
func fromLimbs(high, low *lazy.Tensor, bounds interval) *Array {
	if bounds.isExact() {
		return integers(joinLimbs(high, low), bounds)
	}
	if !anyInt32().contains(bounds) {
		bounds = anyInt32()
	}
	return (&Array{dtype: Int32, bounds: bounds}).addPart(high).addPart(low)
}

func integerConstant(n int) *Array {
	g, bounds := graph(), interval{n, n}
	if bounds.isExact() {
		return integers(g.Full(float32(n)), bounds)
	}
	return fromLimbs(g.Full(float32(n>>limbBits)), g.Full(float32(n&(limbBase-1))), bounds)
}

// truncate converts floats to Int32 by rounding towards zero. NaN becomes zero, and values out of range saturate. The
// result needs no limbs, because each element is exactly a float32. The caller sets the result's origin.
func truncate(x *lazy.Tensor) *Array {
	const largest = 1<<31 - 1<<7 // among the float32 that fit in int32
	whole := x.Apply(kernel.Abs).Apply(kernel.Floor).Mul(x.Apply(kernel.Sign)).Clip(math.MinInt32, largest)
	result := integers(x.Combine(kernel.Equal, x).Select(whole, graph().Full(0)), anyInt32())
	result.origin = unchecked
	return result
}

// within returns the integer array a with new bounds, which the caller knows to hold.
func (a *Array) within(bounds interval) (result *Array) {
	if a.hasLimbs() {
		result = fromLimbs(a.parts[0], a.parts[1], bounds)
	} else {
		result = integers(a.tensor(), bounds)
	}
	result.origin = a.origin
	return result
}

// actualBounds returns the minimum and maximum of a nonempty integer array. It waits for the device.
func (a *Array) actualBounds() interval {
	extremes := Stack(0, a.Min(), a.Max()).readIntegers(0, 2)
	return interval{int(extremes[0]), int(extremes[1])}
}

func (a *Array) hasLimbs() bool { return a.dtype == Int32 && len(a.parts) == 2 }

func (a *Array) limbs() (high, low *lazy.Tensor) {
	if a.hasLimbs() {
		return a.parts[0], a.parts[1]
	}
	return splitAt(a.tensor(), limbBase)
}

// joinLimbs returns high·2^16 + low, rounded to float32.
func joinLimbs(high, low *lazy.Tensor) *lazy.Tensor { return high.Scale(limbBase).Add(low) }

// splitAt returns the floored quotient and the remainder for a power of two.
func splitAt(x *lazy.Tensor, base int) (quotient, rest *lazy.Tensor) {
	quotient = floorDiv(x, base)
	return quotient, x.Sub(quotient.Scale(float32(base)))
}

// floorDiv returns x/base rounded down, for a base that is a power of two.
func floorDiv(x *lazy.Tensor, base int) *lazy.Tensor {
	return x.Scale(1 / float32(base)).Apply(kernel.Floor)
}

// unsigned reduces x modulo a power of two, to the range from zero on.
func unsigned(x *lazy.Tensor, base int) *lazy.Tensor { return x.Remainder(float32(base)) }

// signed reduces x modulo the power of two base, to the range [-base/2, base/2) of two's complement.
func signed(x *lazy.Tensor, base int) *lazy.Tensor {
	half := float32(base / 2)
	return unsigned(x.With(kernel.Plus, half), base).With(kernel.Minus, half)
}

// normalise returns the Int32 array high·2^16 + low, for limbs that may have outgrown their 16 bits. It carries the
// excess of the low limb into the high one, which wraps as int32 does.
func normalise(high, low *lazy.Tensor, bounds interval) *Array {
	carry, low := splitAt(low, limbBase)
	return fromLimbs(signed(high.Add(carry), limbBase), low, bounds)
}

// combineIntegers applies the kernel's sum, difference or product, and reports a wrap.
func combineIntegers(f kernel.Function, a, b *Array) (result *Array) {
	if f == kernel.Times {
		result = mulIntegers(a, b)
	} else {
		result = addIntegers(f, a, b)
	}
	result.origin = a.origin.with(b.origin)
	return result.checked(func() *lazy.Tensor { return a.rounded().Combine(f, b.rounded()) })
}

// addIntegers applies the kernel's sum or difference.
func addIntegers(f kernel.Function, a, b *Array) *Array {
	bounds := interval{a.bounds.low + b.bounds.low, a.bounds.high + b.bounds.high}
	if f == kernel.Minus {
		bounds = interval{a.bounds.low - b.bounds.high, a.bounds.high - b.bounds.low}
	}
	if bounds.isExact() && !a.hasLimbs() && !b.hasLimbs() {
		sum := combineParts(f, a, b)
		sum.bounds = bounds
		return sum
	}
	aHigh, aLow := a.limbs()
	bHigh, bLow := b.limbs()
	return normalise(aHigh.Combine(f, bHigh), aLow.Combine(f, bLow), bounds)
}

// mulIntegers multiplies two Int32 arrays modulo 2^32. It uses one float multiplication if the bounds show that to be
// exact, and otherwise multiplies limb by limb.
func mulIntegers(a, b *Array) *Array {
	bounds := a.bounds.times(b.bounds)
	if bounds.isExact() && !a.hasLimbs() && !b.hasLimbs() {
		return integers(a.tensor().Mul(b.tensor()), bounds)
	}
	aHigh, aLow := a.limbs()
	if b.bounds == (interval{limbBase, limbBase}) && b.rank() == 0 { // Programs shift by multiplying with 2^16.
		return fromLimbs(signed(aLow, limbBase), graph().Full(0, a.shape()...), bounds)
	}
	bHigh, bLow := b.limbs()
	high, low := mulLimbs(aLow, bLow)
	_, first := mulLimbs(aHigh, bLow)
	_, second := mulLimbs(aLow, bHigh)
	return normalise(high.Add(first).Add(second), low, bounds)
}

// mulLimbs returns the product of two limbs, not normalised. It takes y byte by byte, to stay within 24 bits.
func mulLimbs(x, y *lazy.Tensor) (high, low *lazy.Tensor) {
	upper, lower := splitAt(y, byteBase)
	upperHigh, upperLow := splitAt(x.Mul(upper), byteBase)
	lowerHigh, lowerLow := splitAt(x.Mul(lower), limbBase)
	return upperHigh.Add(lowerHigh), upperLow.Scale(byteBase).Add(lowerLow)
}

// difference returns a float with the sign of a - b.
func difference(a, b *Array) *lazy.Tensor {
	aHigh, aLow := a.limbs()
	bHigh, bLow := b.limbs()
	return joinLimbs(aHigh.Sub(bHigh), aLow.Sub(bLow))
}

// split returns a>>n, and the n lowest bits of a. The count n is at most limbBits.
func (a *Array) split(n int) (upper, lower *Array) {
	base := 1 << n
	upperBounds, lowerBounds := interval{a.bounds.low >> n, a.bounds.high >> n}, interval{0, base - 1}
	switch {
	case !a.hasLimbs():
		return integers(floorDiv(a.tensor(), base), upperBounds), integers(unsigned(a.tensor(), base), lowerBounds)
	case n == limbBits:
		return integers(a.parts[0], upperBounds), integers(a.parts[1], lowerBounds)
	}
	quotient, rest := splitAt(a.parts[0], base)
	lowQuotient, lowRest := splitAt(a.parts[1], base)
	low := rest.Scale(float32(limbBase / base)).Add(lowQuotient)
	return fromLimbs(quotient, low, upperBounds), integers(lowRest, lowerBounds)
}

// divMod returns the floored quotient and the remainder. As in NumPy, both are zero for a divisor of zero.
func divMod(a, b *Array) (quotient, rest *Array) {
	if n := b.bounds.low; b.rank() == 0 && n == b.bounds.high && n > 0 && n <= limbBase && n&(n-1) == 0 {
		return a.split(bits.TrailingZeros(uint(n)))
	}
	if b.bounds.contains(interval{}) {
		nonzero := b.NotEqual(0)
		a, b = a.Mul(nonzero), Where(nonzero, b, 1)
	}
	quotients := interval{-a.bounds.magnitude(), a.bounds.magnitude()}
	if b.bounds.low > 0 {
		quotients = interval{min(a.bounds.low, 0), max(a.bounds.high, 0) / b.bounds.low}
	}
	rests := interval{min(b.bounds.low+1, 0), max(b.bounds.high-1, 0)}
	if a.bounds.union(b.bounds).magnitude() < maxExact/2 { // Such a quotient cannot round to the next integer.
		q := a.tensor().Div(b.tensor()).Apply(kernel.Floor)
		return integers(q, quotients), integers(a.tensor().Sub(q.Mul(b.tensor())), rests)
	}
	// Each estimate has over 20 correct bits, so two of them leave a remainder that is smaller than the divisor.
	quotient, rest = integerConstant(0), a
	for range 2 {
		estimate := rest.Div(b).Round().as(Int32)
		quotient, rest = quotient.Add(estimate), rest.Sub(estimate.Mul(b))
	}
	excess := floats(rest.float().Mul(b.float())).Less(0)
	return quotient.Sub(excess).within(quotients), rest.Add(b.Mul(excess)).within(rests)
}

// A bilinearFunc returns sums of products of one element of x and one of y, as a matmul or a convolution does.
type bilinearFunc func(x, y *lazy.Tensor) *lazy.Tensor

// ofIntegers applies f to integer arrays exactly. Each element of the result is a sum of the given number of products,
// at most maxExact. Large factors are split into smaller digits until float32 holds every sum exactly.
func (f bilinearFunc) ofIntegers(a, b *Array, terms int) *Array {
	products := a.bounds.times(b.bounds)
	if products.magnitude() <= maxExact/max(terms, 1) {
		return integers(f(a.rounded(), b.rounded()), products.times(interval{0, terms}))
	}
	if a.bounds.magnitude() < b.bounds.magnitude() {
		swapped := bilinearFunc(func(y, x *lazy.Tensor) *lazy.Tensor { return f(x, y) })
		return swapped.ofIntegers(b, a, terms)
	}
	n := bits.Len(uint(a.bounds.magnitude())) / 2
	upper, lower := a.split(n)
	return f.ofIntegers(upper, b, terms).from(unchecked).Mul(1 << n).Add(f.ofIntegers(lower, b, terms))
}

// words returns the integer array a as 32-bit words, which is the form in which kernels take indices.
func (a *Array) words() lazy.Words {
	if !a.hasLimbs() {
		return a.tensor().ToWords()
	}
	var bytes []*lazy.Tensor
	for _, limb := range [...]*lazy.Tensor{a.parts[1], a.parts[0]} {
		upper, lower := splitAt(limb.Reshape(a.Size(), 1), byteBase)
		bytes = append(bytes, signed(lower, byteBase), signed(upper, byteBase))
	}
	return lazy.Concat(1, bytes...).PackBytes()
}

func fromWords(w lazy.Words, bounds interval) *Array {
	if bounds.isExact() {
		return integers(w.Floats(), bounds)
	}
	bytes := w.Bytes()
	at := func(i int) *lazy.Tensor { return bytes.Range(1, i, i+1).Reshape(w.Shape()...) }
	high := at(3).Scale(byteBase).Add(unsigned(at(2), byteBase))
	low := unsigned(at(1), byteBase).Scale(byteBase).Add(unsigned(at(0), byteBase))
	return fromLimbs(high, low, bounds)
}
