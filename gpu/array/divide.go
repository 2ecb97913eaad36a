package array

import (
	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/array/internal/own"
)

// FloorDiv returns a/x, rounded down. For integers it is zero where x is.
func (a *Array) FloorDiv(x Operand) *Array {
	return a.binary(x, Int32, func(a, b *Array) *Array { return divide(own.FloorDiv, a, b) })
}

// Mod returns the remainder of FloorDiv, which has the sign of x. For float32, the remainder is exact while the
// quotient is at most 2^44, and zero for a larger quotient.
func (a *Array) Mod(x Operand) *Array {
	return a.binary(x, Int32, func(a, b *Array) *Array { return divide(own.Mod, a, b) })
}

// divide applies own.FloorDiv or own.Mod to two arrays of one type.
func divide(op own.Op, a, b *Array) *Array {
	a.requireReal()
	if a.wide != nil {
		return a.call(a.kernelFor(own.DivideUint32, own.DivideInt64, own.DivideUint64, own.DivideFloat64), op, a, b)
	}
	var quotient, rest *Array
	switch {
	case a.dtype == Float32:
		quotient, rest = divModFloats(a, b)
	case a.bounds.isExact() && b.bounds.isExact():
		quotient, rest = divMod(a, b)
	default: // The products on the way to these results may wrap.
		quotient, rest = divMod(a.from(unchecked), b.from(unchecked))
	}
	o := a.origin.with(b.origin)
	switch {
	case op == own.Mod:
		return rest.from(o)
	case !b.bounds.contains(interval{-1, -1}): // Only the least int32 divided by -1 wraps.
		return quotient.from(o)
	}
	return quotient.from(o).checked(func() *lazy.Tensor {
		divisor := b.rounded()
		return divisor.Select(a.rounded().Div(divisor), divisor)
	})
}

// divModFloats returns the floored quotient of two float32 arrays, and the remainder, which has the sign of b. For a
// divisor of zero, the quotient is a/b.
func divModFloats(a, b *Array) (quotient, rest *Array) {
	const largestQuotient = 1 << 44
	// The remainder of a rounded quotient is exact, and each round finds over 22 bits of the quotient.
	quotient, rest = Full(0.0), a
	for range 2 {
		digits := rest.Div(b).Round()
		product := digits.Mul(b)
		reduced := rest.Sub(product).Sub(productError(digits, b, product))
		quotient, rest = quotient.Add(digits), Where(digits.Equal(0), rest, reduced)
	}
	hasWrongSign := rest.Sign().Mul(b).Less(0)
	quotient, rest = quotient.Sub(hasWrongSign), Where(hasWrongSign, rest.Add(b), rest)
	ratio, isByZero := a.Div(b), b.Equal(0)
	isHuge := ratio.Abs().Greater(largestQuotient).And(a.IsFinite())
	return Where(isHuge.Or(isByZero), ratio, quotient), Where(isHuge.And(isByZero.Not()), 0, rest)
}

// productError returns the rounding error a·b - product by Dekker's algorithm, or zero if computing it overflows.
func productError(a, b, product *Array) *Array {
	halves := func(x *Array) (high, low *Array) {
		scaled := x.Mul(1<<12 + 1)
		high = scaled.Sub(scaled.Sub(x))
		return high, x.Sub(high)
	}
	aHigh, aLow := halves(a)
	bHigh, bLow := halves(b)
	rest := aHigh.Mul(bHigh).Sub(product).Add(aHigh.Mul(bLow)).Add(aLow.Mul(bHigh)).Add(aLow.Mul(bLow))
	return Where(rest.IsFinite(), rest, 0)
}
