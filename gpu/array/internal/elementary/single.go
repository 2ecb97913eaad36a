package elementary

import "math"

// A Single is a float32 with the methods of [Float].
type Single float32

// These describe the format of a float32.
const (
	singleFraction = 23
	singleBias     = 127
)

func (x Single) bits() uint32 { return math.Float32bits(float32(x)) }

func singleOf(bits uint32) Single { return Single(math.Float32frombits(bits)) }

func (x Single) nearest() (Single, int32) {
	const shift = 1.5 * (1 << singleFraction) // A sum with it has no fraction, and the integer in its lowest bits.
	sum := x + shift
	return sum - shift, int32(sum.bits() - Single(shift).bits())
}

func (x Single) timesPow2(k int32) Single {
	return mul(x, singleOf(uint32(k+singleBias)<<singleFraction))
}

func (x Single) normalise() (m, e Single) {
	const halfSqrt2, leastNormal = 0x3f3504f3, 0x1p-126
	bits := choose(x < leastNormal, mul(x, 1<<singleFraction), x).bits()
	exponent := int32(bits-halfSqrt2) >> singleFraction
	m = singleOf(bits - uint32(exponent)<<singleFraction)
	return m, Single(exponent) - choose[Single](x < leastNormal, singleFraction, 0)
}

func (x Single) decompose() (m uint64, e int32) {
	const one = 1 << singleFraction
	bits := abs(x).bits()
	return uint64(bits%one + one), int32(bits/one) - singleBias - singleFraction
}

func (x Single) upperHalf() Single { return singleOf(x.bits() &^ (1<<(singleFraction/2+1) - 1)) }

func (Single) limits() limits[Single] {
	return limits[Single]{
		exp: 104, expm1: 89, erf: 4, angle: 1 << 10, large: 0x1p50, rescale: 0x1p90,
		halfPi: [...]Single{0x3244p-13, -0x255ep-31, 0x2169p-47, -0xf72cedp-73},
	}
}

func (r Single) expTail() Single {
	p := linear(r, 0.008363204, 0.0013926711)
	return cubic(r, 0.5, 0.16666576, 0.04166655, p)
}

func (z Single) atanhTail() Single {
	return cubic(z, 0.6666667, 0.40000123, 0.28550816, 0.23330574)
}

func (z Single) sinTail() Single {
	return quadratic(z, -0.16666664, 0.008332747, -0.00019587707)
}

func (z Single) cosTail() Single {
	return quadratic(z, 0.041666664, -0.0013888302, 2.4547759e-05)
}

func (z Single) atanTail() Single {
	p := quadratic(z, -0.03587154, 0.013507771, -0.0023869972)
	p = cubic(z, 0.110337645, -0.0865688, 0.06250169, p)
	return cubic(z, -0.3333333, 0.1999974, -0.14278568, p)
}

func (z Single) erfTail() Single {
	p := cubic(z, -0.026854211, 0.0051890872, -0.00080168643, 7.875875e-05)
	return cubic(z, 0.12837917, -0.37612626, 0.11283594, p)
}

func (t Single) logErfc() Single {
	p := quadratic(t, 0.00032023957, -3.296083e-05, 1.6371514e-06)
	p = cubic(t, -0.04157574, 0.010077808, -0.0020543009, p)
	return cubic(t, -1.8496056, -2.6389678, -0.8431047, p)
}
