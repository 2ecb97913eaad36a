package array

import (
	"math"
	"math/bits"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/array/internal/own"
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

// Pow returns a to the power of x. An integer cannot have a negative integer as its exponent, and a complex number
// needs a whole one.
func (a *Array) Pow(x Operand) *Array {
	return a.binary(x, Int32, func(a, b *Array) *Array {
		switch {
		case a.wide != nil:
			return widePower(a, b, x)
		case a.dtype != Int32:
			return a.narrowPower(b, x)
		}
		result := a.from(unchecked).narrowPower(b, x).from(a.origin.with(b.origin))
		return result.checked(func() *lazy.Tensor { return power(a.rounded(), b.rounded()).tensor() })
	})
}

// narrowPower implements Pow for narrow types. It prefers repeated multiplication and square roots to exp and log where
// the exponent allows. The exponent is passed twice: b has the type of a, and x is the caller's operand.
func (a *Array) narrowPower(b *Array, x Operand) *Array {
	const mostProducts = 128 // Beyond this exponent, repeated products are no more accurate than a logarithm.
	if exponents, ok := x.(*Array); ok && exponents.dtype <= Int32 {
		if a.dtype != Float32 || exponents.bounds.magnitude() <= mostProducts {
			return a.wholePowers(exponents.as(Int32))
		}
	}
	p, whole, isNumber := realNumber(x)
	switch {
	case a.dtype == Int32 && (!whole || p < 0):
		return a.wholePowers(b)
	case a.dtype != Float32 && whole, isNumber && p == math.Trunc(p) && math.Abs(p) <= mostProducts:
		return a.wholePower(int(p))
	case isNumber && p == 0.5:
		return a.Sqrt()
	case isNumber && 2*p == math.Trunc(2*p) && math.Abs(p) <= mostProducts:
		return a.halfPower(p)
	}
	return power(a.float(), b.float())
}

// widePower implements Pow for wide types. The exponent is passed twice: b has the type of a, and x is the caller's
// operand. It aborts if an Int64 exponent is negative.
func widePower(a, b *Array, x Operand) *Array {
	if p, _, _ := realNumber(x); p == 0.5 { // NumPy has this shortcut too, which differs for -Inf.
		return a.Sqrt()
	}
	result := a.call(a.kernelFor(own.PowerUint32, own.PowerInt64, own.PowerUint64, own.PowerFloat64), a, b)
	if a.dtype == Int64 && result.Size() > 0 && b.Less(0).anyHolds() {
		refuseNegativePower()
	}
	return result
}

func refuseNegativePower() {
	abort.Errorf("an integer has no negative power; convert it with AsType(array.Float32)")
}

// wholePowers raises a to an array of integer exponents by repeated squaring. It aborts if a is Int32 and an exponent
// is negative.
func (a *Array) wholePowers(exponents *Array) *Array {
	result, square, rest := Full(1), a, exponents.from(unchecked).Abs()
	for range max(1, bits.Len(uint(exponents.bounds.magnitude()))) {
		var lowest *Array
		rest, lowest = rest.split(1)
		result, square = Where(lowest, result.Mul(square), result), square.Square()
	}
	switch {
	case exponents.bounds.low >= 0 || result.Size() == 0:
	case a.dtype != Int32:
		return Where(exponents.Less(0), Full(1).Div(result), result)
	case exponents.Min().readIntegers(0, 1)[0] < 0:
		refuseNegativePower()
	}
	return result
}

// wholePower computes a power by repeated squaring.
func (a *Array) wholePower(n int) *Array {
	switch {
	case n < 0:
		return Full(1).Div(a.wholePower(-n))
	case n == 0:
		return a.filled(1, a.shape()...)
	case n == 1:
		return a
	case n%2 == 1:
		return a.wholePower(n - 1).Mul(a)
	}
	return a.wholePower(n / 2).Square()
}

// halfPower computes the power for an odd multiple of 1/2 with a square root.
func (a *Array) halfPower(p float64) *Array {
	root := Where(a.Equal(math.Inf(-1)), a, a.Sqrt()) // IEEE 754 gives -Inf the powers of +Inf, and -0 those of +0.
	result := root.Mul(a.wholePower(int(math.Abs(p)))).Abs()
	if p < 0 {
		return floats(result.tensor().Apply(kernel.Reciprocal))
	}
	return result
}

// power computes base to the exponent for any floats, with the special cases of pow in IEEE 754.
func power(base, exponent *lazy.Tensor) *Array {
	x, p := floats(base), floats(exponent)
	size := x.Abs()
	result := Where(p.Equal(0).Or(size.Equal(1)), 1.0, size.Log().Mul(p).Exp())
	isOdd := floats(unsigned(exponent, 2)).Equal(1)
	result = Where(x.hasSignBit().And(isOdd), result.Neg(), result)
	return Where(x.Less(0).And(x.IsFinite()).And(p.NotEqual(p.Floor())), math.NaN(), result)
}

// hasSignBit returns where the float32 a is negative or -0.
func (a *Array) hasSignBit() *Array {
	return a.Minimum(floats(a.tensor().Apply(kernel.Reciprocal))).Less(0)
}
