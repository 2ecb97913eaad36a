package array

import (
	"math"
	"math/bits"
)

// FloatSums is an [Accumulator] of floats to which items add, as for a deposit on a grid. Each sum is exact, so it does
// not depend on the order, and Array rounds it once. A sum that is too large becomes infinite there. Infinities and NaN
// add up as usual, and a cell that has got 2^38 terms is NaN.
//
// A cell takes 120 bytes for float32, and 736 for float64.
type FloatSums[T float32 | float64] struct{ limbs Sums }

// A sum is a long integer in units of the least float. Each of its limbs stands for digitBits of that, and has room for
// the carries of maxTerms terms. The limbs follow three counters.
//
// The same word of all cells lies together. Terms of similar size use few limbs, which then fit in a cache.
const (
	digitBits = 24
	digitMask = 1<<digitBits - 1
	maxTerms  = 1 << 38

	termCounter, plusInfinityCounter, minusInfinityCounter, firstLimb = 0, 1, 2, 3
)

// A floatFormat describes float32 or float64.
type floatFormat struct {
	fractionBits uint32
	maxExponent  uint32 // of the infinities, with its bias
	words        int    // of a sum
}

// isFloat32 tells the types apart in a way that a kernel can compute, and that costs it nothing.
func isFloat32[T float32 | float64]() bool { return T(1<<24+1) == T(1<<24) }

func formatOf[T float32 | float64]() floatFormat {
	if isFloat32[T]() {
		return floatFormat{23, 255, firstLimb + 12}
	}
	return floatFormat{52, 2047, firstLimb + 89}
}

// NewFloatSums returns n cells that are zero.
func NewFloatSums[T float32 | float64](n int) FloatSums[T] {
	return FloatSums[T]{Sums{newCells(sumList, n, formatOf[T]().words)}}
}

// Len implements [Accumulator].
func (s FloatSums[T]) Len() int { return s.limbs.Len() / formatOf[T]().words }

// Add adds value to a cell.
func (s FloatSums[T]) Add(cell int, value T) {
	f := formatOf[T]()
	cells := uint32(s.limbs.Len()) / uint32(f.words)
	if uint(cell) >= uint(cells) {
		panic("index out of range")
	}
	// Neighbouring items run together, so all take the same steps, and an infinity only has other words and terms.
	magnitude := magnitudeOf(value)
	exponent := uint32(magnitude >> f.fractionBits)
	position := max(exponent, 1) - 1
	significand := magnitude - uint64(position)<<f.fractionBits
	word, shift := firstLimb+position/digitBits, position%digitBits
	low := int32(uint32(significand) << shift & digitMask)
	rest := significand >> (digitBits - shift)
	high := int32(rest & digitMask)
	if isFloat32[T]() {
		high = int32(uint32(significand) >> (digitBits - shift))
	}
	var sign int32 // has all bits set for a negative value
	if value < 0 {
		sign = -1
	}
	low, high = (low^sign)-sign, (high^sign)-sign
	if exponent == f.maxExponent { // A NaN counts as both infinities.
		word, low, high = plusInfinityCounter, sign+1, countIf(!(value > 0))
	}
	first := word*cells + uint32(cell)
	s.limbs.Add(cell, 1)
	s.limbs.Add(int(first), int64(low))
	s.limbs.Add(int(first+cells), int64(high))
	if !isFloat32[T]() { // What an infinity adds to the limbs does not matter.
		s.limbs.Add(int(first+2*cells), int64((int32(rest>>digitBits&digitMask)^sign)-sign))
		s.limbs.Add(int(first+3*cells), int64((int32(rest>>(2*digitBits))^sign)-sign))
	}
}

// magnitudeOf returns the bits of a float without its sign.
func magnitudeOf[T float32 | float64](x T) uint64 {
	if isFloat32[T]() {
		return uint64(math.Float32bits(float32(x)) &^ (1 << 31))
	}
	return math.Float64bits(float64(x)) &^ (1 << 63)
}

func countIf(holds bool) (n int32) {
	if holds {
		n = 1
	}
	return n
}

// Array implements [Accumulator].
func (s FloatSums[T]) Array() *Array {
	if isFloat32[T]() {
		return Map(roundToFloat32, Iota(s.Len()), s.limbs.Array())
	}
	return Map(roundToFloat64, Iota(s.Len()), s.limbs.Array())
}

func (s FloatSums[T]) state() *cells           { return s.limbs.cells }
func (FloatSums[T]) list() cellList            { return sumList }
func (FloatSums[T]) over(c *cells) Accumulator { return FloatSums[T]{Sums{c}} }

//idlemesh:kernel
func roundToFloat32(cell int32, words []int64) float32 { return roundSum[float32](cell, words) }

//idlemesh:kernel
func roundToFloat64(cell int32, words []int64) float64 { return roundSum[float64](cell, words) }

// roundSum returns the float that is nearest to a cell's sum.
func roundSum[T float32 | float64](cell int32, words []int64) T {
	f := formatOf[T]()
	cells := int32(len(words) / f.words)
	sum := func(word int32) int64 { return words[word*cells+cell] }
	limb := func(i int32) int64 { return sum(firstLimb + i) }
	limbs := int32(f.words - firstLimb)
	switch isAbove, isBelow := sum(plusInfinityCounter) != 0, sum(minusInfinityCounter) != 0; {
	case isAbove && isBelow || uint64(sum(termCounter)) >= maxTerms:
		return T(math.NaN())
	case isAbove:
		return T(math.Inf(1))
	case isBelow:
		return T(math.Inf(-1))
	case sum(termCounter) == 0:
		return 0
	}
	var carry int64
	for i := range limbs {
		carry = (carry + limb(i)) >> digitBits
	}
	sign := carry>>63 | 1
	significand, exponent := leadingBits(limb, limbs, sign)
	exponent -= int32(f.maxExponent/2 + f.fractionBits - 1)
	// Neither product rounds, unless the second overflows. One power of two might be out of range.
	return T(sign*significand) * powerOfTwo[T](exponent/2) * powerOfTwo[T](exponent-exponent/2)
}

// leadingBits returns the first 63 bits of the magnitude of a sum with some sign, and the position of the last of them.
// That bit is also set if any later one is, which is all that rounding needs to know.
func leadingBits(limb func(int32) int64, limbs int32, sign int64) (significand int64, exponent int32) {
	const (
		extraDigits = 2 // take the last carry
		halfBits    = 2 * digitBits
	)
	// The window holds the last four digits, and rest those before. Top is the window at the last digit that is not 0.
	var high, low, rest, topHigh, topLow, topRest uint64
	var carry int64
	for i := range limbs + extraDigits {
		if i < limbs {
			carry += sign * limb(i)
		}
		digit := uint64(carry & digitMask)
		carry >>= digitBits
		rest |= low & digitMask
		high, low = digit<<digitBits|high>>digitBits, high&digitMask<<digitBits|low>>digitBits
		if digit != 0 {
			topHigh, topLow, topRest, exponent = high, low, rest, digitBits*(i-3)
		}
	}
	taken := uint32(bits.LeadingZeros64(topHigh|1<<digitBits)) - 1 // of topLow's bits
	topRest |= topLow & (1<<(halfBits-taken) - 1)
	return int64(topHigh<<taken|topLow>>(halfBits-taken)) | int64(countIf(topRest != 0)), exponent + int32(halfBits-taken)
}

func powerOfTwo[T float32 | float64](exponent int32) T {
	if isFloat32[T]() {
		return T(math.Float32frombits(uint32(exponent+127) << 23))
	}
	return T(math.Float64frombits(uint64(exponent+1023) << 52))
}
