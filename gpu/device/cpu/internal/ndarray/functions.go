package ndarray

import (
	"math"

	"idlemesh/gpu/kernel"
)

// The functions of F64 follow the steps of kernel.ArraySpecs. Each step is a primitive on a whole block.

const temporaries = 5

// A sum with shifter is rounded to an integer, which its low bits then hold.
const shifter = 0x1.8p52

// These constants are split into the nearest float64 and the rest.
const (
	ln2High    = 0x1.62e42fefa39efp-1
	ln2Low     = math.Ln2 - ln2High
	halfPiHigh = 0x1.921fb54442d18p0
	halfPiLow  = math.Pi/2 - halfPiHigh
)

const (
	exponentBias, fractionBits = 1023, 52
	sqrtHalfBits               = 0x3fe6a09e667f3bcd
	oneBits                    = exponentBias << fractionBits
)

// These are Taylor coefficients, from the highest degree down.
var (
	expSeries = []float64{
		1.0 / 6227020800, 1.0 / 479001600, 1.0 / 39916800, 1.0 / 3628800, 1.0 / 362880, 1.0 / 40320, 1.0 / 5040,
		1.0 / 720, 1.0 / 120, 1.0 / 24, 1.0 / 6, 1.0 / 2, 1, 1,
	}
	logSeries = []float64{2.0 / 21, 2.0 / 19, 2.0 / 17, 2.0 / 15, 2.0 / 13, 2.0 / 11, 2.0 / 9, 2.0 / 7, 2.0 / 5, 2.0 / 3}
	sinSeries = []float64{
		1.0 / 355687428096000, -1.0 / 1307674368000, 1.0 / 6227020800, -1.0 / 39916800, 1.0 / 362880, -1.0 / 5040,
		1.0 / 120, -1.0 / 6, 1,
	}
	cosSeries = []float64{
		1.0 / 20922789888000, -1.0 / 87178291200, 1.0 / 479001600, -1.0 / 3628800, 1.0 / 40320, -1.0 / 720, 1.0 / 24,
		-1.0 / 2, 1,
	}
)

// arcTanSeries is a Chebyshev fit of (atan(t)/t - 1)/t² in t², from the highest degree down.
var arcTanSeries = []float64{
	-0.019162068915902577, 0.03921955253255129, -0.05085030492810941, 0.058580687568615106, -0.06664502215671447,
	0.07692182535116648, -0.09090904549884611, 0.11111111014561013, -0.14285714284657894, 0.1999999999999548,
	-0.3333333333333333,
}

// A period holds the constants that subtract the nearest multiple of a number. Its parts are negated.
type period struct{ inverse, high, low vector }

var (
	ofLn2    = period{constant(math.Log2E), constant(-ln2High), constant(-ln2Low)}
	ofTwoPi  = period{constant(1 / (2 * math.Pi)), constant(-4 * halfPiHigh), constant(-4 * halfPiLow)}
	ofHalfPi = period{constant(2 / math.Pi), constant(-halfPiHigh), constant(-halfPiLow)}

	zero, half, one, two = constant(0.0), constant(0.5), constant(1.0), constant(2.0)
	infinity, notANumber = constant(math.Inf(1)), constant(math.NaN())
	minusInfinity        = constant(math.Inf(-1))
	shift, biasedShift   = constant(shifter), constant(shifter + exponentBias)
	fractionShift        = constant[uint64](fractionBits)
	signBit, lowestBit   = constant[uint64](1 << 63), constant[uint64](1)
	secondBitToSign      = constant[uint64](62)

	leastExponent, mostExponent = constant(-750.0), constant(710.0)
	leastAngle, mostAngle       = constant(-0x1p30), constant(0x1p30)
	tanhSeriesEnd, tanhEnd      = constant(0.35), constant(40.0)

	tanOfEighthPi         = constant(math.Sqrt2 - 1)
	quarterPi, halfPi, pi = constant(math.Pi / 4), constant(math.Pi / 2), constant(math.Pi)

	smallestNormal, subnormalScale = constant(0x1p-1022), constant(0x1p54)
	normalBias, subnormalBias      = constant(shifter + exponentBias), constant(shifter + exponentBias + 54)
	towardsOne, sqrtHalf           = constant[uint64](oneBits - sqrtHalfBits), constant[uint64](sqrtHalfBits)
	fractionMask                   = constant[uint64](1<<fractionBits - 1)
	ln2HighPart, ln2LowPart        = constant(ln2High), constant(ln2Low)
)

// function applies a unary function to n floats. The result must not be in the place of x.
func (w *worker) function(f kernel.Function, t kernel.DType, n int, dst, x vector) {
	if t == kernel.F32 {
		n = roundUp(n, lanes)
		w.host.Unary(f, as[float32](dst.bytes(4*n)), as[float32](x.bytes(4*n)))
		return
	}
	c := calculator{w, n}
	switch f {
	case kernel.Exp:
		c.exp(dst, x)
	case kernel.Log:
		c.log(dst, x)
	case kernel.Sin, kernel.Cos:
		c.sinOrCos(f, dst, x)
	case kernel.Tanh:
		c.tanh(dst, x)
	case kernel.Sigmoid:
		c.exp(dst, c.apply(kernel.Neg, dst, x))
		c.floats(kernel.Over, dst, one, c.floats(kernel.Plus, dst, one, dst))
	default:
		c.apply(f, dst, x)
	}
}

// A calculator applies primitives of F64 to n elements. Each method returns its destination, which comes first.
type calculator struct {
	w *worker
	n int
}

func (c calculator) temporary(i int) vector { return whole(c.w.register(firstTemporary + i)) }

func (c calculator) apply(f kernel.Function, dst, x vector) vector {
	c.w.run1(c.w.unary[f], c.n, dst, x)
	return dst
}

func (c calculator) floats(f kernel.Function, dst, x, y vector) vector {
	c.w.run2(c.w.binary[kernel.F64][f], c.n, dst, x, y)
	return dst
}

// bits applies a function of integers to the bits.
func (c calculator) bits(f kernel.Function, dst, x, y vector) vector {
	c.w.run2(c.w.binary[kernel.U64][f], c.n, dst, x, y)
	return dst
}

func (c calculator) fma(dst, x, y, z vector) vector {
	c.w.run(c.w.fma, c.n, dst, x, y, z)
	return dst
}

func (c calculator) choose(dst, condition, yes, no vector) vector {
	c.w.run(c.w.choose[kernel.F64], c.n, dst, condition, yes, no)
	return dst
}

func (c calculator) polynomial(dst, x vector, coefficients []float64) vector {
	c.w.run2(c.w.polynomial, c.n, dst, x, counted(coefficients))
	return dst
}

func (c calculator) clamp(dst, x, least, most vector) vector {
	return c.floats(kernel.Least, dst, c.floats(kernel.Most, dst, x, least), most)
}

// reduce leaves in rest what remains of x after the nearest multiple of a period. The number of periods goes to count,
// and with the shifter added to shifted.
func (c calculator) reduce(rest, count, shifted, x vector, p period) vector {
	c.floats(kernel.Minus, count, c.fma(shifted, x, p.inverse, shift), shift)
	c.fma(rest, count, p.high, x)
	return c.fma(rest, count, p.low, rest)
}

// exp uses the first two temporaries. Its result may be in the place of x.
func (c calculator) exp(dst, x vector) vector {
	n, first := c.temporary(0), c.temporary(1)
	c.reduce(dst, n, first, c.clamp(dst, x, leastExponent, mostExponent), ofLn2)
	c.polynomial(dst, dst, expSeries)
	c.floats(kernel.Minus, first, c.fma(first, n, half, shift), shift)
	second := c.floats(kernel.Minus, n, n, first)
	for _, exponent := range [...]vector{first, second} {
		c.bits(kernel.ShiftLeft, exponent, c.floats(kernel.Plus, exponent, exponent, biasedShift), fractionShift)
		c.floats(kernel.Times, dst, dst, exponent)
	}
	return dst
}

func (c calculator) log(dst, x vector) {
	condition, e, f, s := c.temporary(0), c.temporary(1), c.temporary(2), c.temporary(3)
	c.floats(kernel.Less, condition, x, smallestNormal)
	c.floats(kernel.Times, f, x, c.choose(f, condition, subnormalScale, one))
	c.bits(kernel.Plus, f, f, towardsOne)
	c.bits(kernel.BitOr, e, c.bits(kernel.ShiftRight, e, f, fractionShift), shift)
	c.floats(kernel.Minus, e, e, c.choose(s, condition, subnormalBias, normalBias))
	m := c.bits(kernel.Plus, dst, c.bits(kernel.BitAnd, f, f, fractionMask), sqrtHalf)
	c.floats(kernel.Minus, f, m, one)
	c.floats(kernel.Over, s, f, c.floats(kernel.Plus, s, m, one))
	z := c.floats(kernel.Times, c.temporary(4), s, s)
	c.floats(kernel.Times, dst, z, c.polynomial(dst, z, logSeries))
	c.fma(dst, s, c.floats(kernel.Minus, dst, dst, f), f)
	c.fma(dst, e, ln2LowPart, dst)
	c.fma(dst, e, ln2HighPart, dst)
	c.choose(dst, c.floats(kernel.Less, condition, x, infinity), dst, x)
	outside := c.choose(s, c.floats(kernel.Equal, condition, x, zero), minusInfinity, notANumber)
	c.choose(dst, c.floats(kernel.LessOrEqual, condition, x, zero), outside, dst)
}

func (c calculator) sinOrCos(f kernel.Function, dst, x vector) {
	r, count, quadrant, cos := c.temporary(0), c.temporary(1), c.temporary(2), c.temporary(3)
	condition := c.temporary(4)
	c.clamp(r, c.reduce(r, count, quadrant, x, ofTwoPi), leastAngle, mostAngle)
	c.reduce(r, count, quadrant, r, ofHalfPi)
	if f == kernel.Cos {
		c.bits(kernel.Plus, quadrant, quadrant, lowestBit)
	}
	z := c.floats(kernel.Times, count, r, r)
	c.polynomial(cos, z, cosSeries)
	sin := c.floats(kernel.Times, r, r, c.polynomial(z, z, sinSeries))
	c.bits(kernel.Equal, condition, c.bits(kernel.BitAnd, z, quadrant, lowestBit), zero)
	negation := c.bits(kernel.BitAnd, z, c.bits(kernel.ShiftLeft, z, quadrant, secondBitToSign), signBit)
	c.bits(kernel.BitXor, dst, c.choose(dst, condition, sin, cos), negation)
}

func (c calculator) tanh(dst, x vector) {
	y, series, condition := c.temporary(2), c.temporary(3), c.temporary(4)
	c.floats(kernel.Least, y, c.floats(kernel.Times, y, c.apply(kernel.Abs, y, x), two), tanhEnd)
	c.floats(kernel.Minus, dst, c.exp(dst, y), one)
	c.floats(kernel.Times, series, y, c.polynomial(series, y, expSeries[:len(expSeries)-1]))
	c.choose(dst, c.floats(kernel.Less, condition, y, tanhSeriesEnd), series, dst)
	c.floats(kernel.Over, dst, dst, c.floats(kernel.Plus, y, dst, two))
	c.bits(kernel.BitOr, dst, dst, c.bits(kernel.BitAnd, y, x, signBit))
}

// angle must not have its result in the place of y.
func (c calculator) angle(dst, y, x vector) {
	height, width, t, z, condition := c.temporary(0), c.temporary(1), c.temporary(2), c.temporary(3), c.temporary(4)
	c.apply(kernel.Abs, height, y)
	c.apply(kernel.Abs, width, x)
	c.floats(kernel.Over, t, c.floats(kernel.Least, t, height, width), c.floats(kernel.Most, z, height, width))
	c.choose(z, c.floats(kernel.Less, condition, zero, height), one, zero)
	c.choose(t, c.floats(kernel.Equal, condition, height, width), z, t)
	isSteep := c.floats(kernel.Less, condition, width, height)
	sign, isUpper := c.bits(kernel.BitAnd, width, x, signBit), c.floats(kernel.Less, height, tanOfEighthPi, t)
	c.floats(kernel.Over, z, c.floats(kernel.Minus, z, t, one), c.floats(kernel.Plus, dst, t, one))
	c.choose(t, isUpper, z, t)
	c.floats(kernel.Times, dst, c.polynomial(dst, c.floats(kernel.Times, z, t, t), arcTanSeries), z)
	c.floats(kernel.Plus, dst, c.fma(dst, dst, t, t), c.choose(z, isUpper, quarterPi, zero))
	c.choose(dst, isSteep, c.floats(kernel.Minus, z, halfPi, dst), dst)
	c.choose(dst, c.bits(kernel.Equal, condition, sign, zero), dst, c.floats(kernel.Minus, z, pi, dst))
	c.bits(kernel.BitOr, dst, dst, c.bits(kernel.BitAnd, z, y, signBit))
}
