package array

import (
	"math"
	"math/bits"

	"idlemesh/gpu/internal/runner/abort"
)

// mostProducts is the exponent beyond which repeated products are no more accurate than a logarithm.
const mostProducts = 128

// Pow returns a to the power of x. An integer cannot have a negative integer as its exponent, and a complex number
// needs a whole one.
func (a *Array) Pow(x Operand) *Array {
	p, isNumber := realNumber(x)
	if e, ok := x.(*Array); ok && e.failure() == nil && e.hasLooseBounds() && e.bounds.magnitude() > mostProducts {
		noteEffect(always) // The bounds decide the method, and with it the last bits.
	}
	result := a.binary(x, func(a, exponents *Array) *Array {
		a, b := a.pair(exponents)
		if a.dtype == Bool {
			a, b = numeric(a, b)
		}
		a = a.settled()
		isSmall := isNumber && math.Abs(p) <= mostProducts
		switch {
		case isSmall && p == math.Trunc(p) && (p >= 0 || !a.dtype.isInteger()):
			return a.wholePower(int(p))
		case exponents.dtype.isWhole() && (a.dtype.kind() != floatKind || exponents.bounds.magnitude() <= mostProducts):
			return a.wholePowers(exponents.settled())
		case isNumber && p == 0.5:
			return a.Sqrt()
		case isSmall && 2*p == math.Trunc(2*p):
			return a.halfPower(p)
		}
		a.requireReal()
		return power(a, b.settled())
	})
	if isNumber && p >= 0 && p == math.Trunc(p) {
		return result
	}
	return result.withDomain(0, math.Inf(1))
}

// wholePowers raises a to an array of integer exponents by repeated squaring. It aborts if a holds integers and an
// exponent is negative.
func (a *Array) wholePowers(exponents *Array) *Array {
	result, square := a.filled(1).Add(exponents.as(Int8).Mul(0).as(a.dtype)), a
	if exponents.bounds.magnitude() > mostProducts || exponents.bounds.low < 0 && a.dtype.isInteger() {
		if result.Add(a).Size() == 0 {
			return result.Add(a)
		}
		exponents = exponents.measured()
	}
	if exponents.bounds.low < 0 && a.dtype.isInteger() {
		abort.Errorf("an integer has no negative power; convert it with AsType(array.Float64)")
	}
	rest := exponents.as(Uint64)
	if exponents.bounds.low < 0 {
		rest = exponents.as(Int64).Abs().as(Uint64)
	}
	for bit := range max(1, bits.Len64(uint64(min(exponents.bounds.magnitude(), 1<<63)))) {
		result, square = Where(rest.BitAnd(uint64(1)<<bit), result.Mul(square), result), square.Square()
	}
	if exponents.bounds.low < 0 {
		return Where(exponents.Less(0), Full(1).Div(result), result)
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
		return Full(1).Div(result)
	}
	return result
}

// power computes x to the power of p for any floats of one type, with the special cases of pow in IEEE 754.
func power(x, p *Array) *Array {
	surelyWhole := 0x1p42 // Below this result, the error is less than 1/2.
	if x.dtype == Float32 {
		surelyWhole = 0x1p15
	}
	size := x.Abs()
	result := Where(p.Equal(0).Or(size.Equal(1)), 1.0, size.Log().Mul(p).Exp())
	isWhole, halves := p.Equal(p.Floor()), p.Mul(0.5)
	isInteger := isWhole.And(p.Greater(0)).And(size.Equal(size.Floor())).And(result.Less(surelyWhole))
	result = Where(isInteger, result.Round(), result)
	isOdd := isWhole.And(halves.NotEqual(halves.Floor()))
	result = Where(x.hasSignBit().And(isOdd), result.Neg(), result)
	return Where(x.Less(0).And(x.IsFinite()).And(isWhole.Not()), math.NaN(), result)
}

// hasSignBit returns where the floats a are negative or -0.
func (a *Array) hasSignBit() *Array { return a.Minimum(Full(1).Div(a)).Less(0) }
