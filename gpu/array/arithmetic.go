package array

import (
	"math"
	"math/bits"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

// binary applies f to a and x, in a common type that is at least the given one.
func (a *Array) binary(x Operand, least DType, f func(a, b *Array) *Array) *Array {
	return a.then(func() *Array { return f(a.pair(x, least)) })
}

// combineParts applies a binary function of the kernel to the corresponding parts of two arrays of one type.
func combineParts(f kernel.Function, a, b *Array) *Array {
	out := &Array{dtype: a.dtype, bounds: a.bounds}
	for i, part := range a.parts {
		out.parts = append(out.parts, part.Combine(f, b.parts[i]))
	}
	return out
}

// Add returns a + x. For two booleans, that is Or.
func (a *Array) Add(x Operand) *Array {
	return a.binary(x, Bool, func(a, b *Array) *Array {
		switch a.dtype {
		case Bool:
			return a.Or(b)
		case Int32:
			return addIntegers(kernel.Plus, a, b)
		}
		return combineParts(kernel.Plus, a, b)
	})
}

// Sub returns a - x.
func (a *Array) Sub(x Operand) *Array {
	return a.binary(x, Int32, func(a, b *Array) *Array {
		if a.dtype == Int32 {
			return addIntegers(kernel.Minus, a, b)
		}
		return combineParts(kernel.Minus, a, b)
	})
}

// Mul returns a·x, element by element.
func (a *Array) Mul(x Operand) *Array {
	if b, ok := x.(*Array); ok && a.isReal() && !b.isReal() {
		a, x = b, a
	}
	if !a.isReal() {
		return a.then(func() *Array { return mulComplex(a, toArray(x)) })
	}
	return a.binary(x, Bool, func(a, b *Array) *Array {
		switch a.dtype {
		case Int32:
			return mulIntegers(a, b)
		case Complex64:
			return mulComplex(a, b)
		}
		return combineParts(kernel.Times, a, b)
	})
}

// Scale returns a·factor. Unlike Mul, it always gives floats.
func (a *Array) Scale(factor float64) *Array { return a.Mul(factor) }

// Div returns a/x. It gives floats for integers too.
func (a *Array) Div(x Operand) *Array {
	if !a.isReal() {
		return a.then(func() *Array { return divComplex(a, toArray(x)) })
	}
	return a.binary(x, Float32, func(a, b *Array) *Array {
		if a.dtype == Complex64 {
			return divComplex(a, b)
		}
		return combineParts(kernel.Over, a, b)
	})
}

// FloorDiv returns the quotient of integers, rounded down. It is zero where x is.
func (a *Array) FloorDiv(x Operand) *Array {
	return a.binary(x, Int32, func(a, b *Array) *Array {
		if a.dtype != Int32 {
			abort.Errorf("the operands are %v, not integers; use a.Div(x).Floor()", a.dtype)
		}
		quotient, _ := divMod(a, b)
		return quotient
	})
}

// Mod returns the remainder of FloorDiv, which has the sign of x.
func (a *Array) Mod(x Operand) *Array {
	return a.binary(x, Int32, func(a, b *Array) *Array {
		if a.dtype != Int32 {
			abort.Errorf("the operands are %v, not integers; use a.Sub(a.Div(x).Floor().Mul(x))", a.dtype)
		}
		_, rest := divMod(a, b)
		return rest
	})
}

// Neg returns -a.
func (a *Array) Neg() *Array { return a.Mul(-1) }

// Square returns a·a.
func (a *Array) Square() *Array { return a.Mul(a) }

// Pow returns a to the power of x. An integer cannot have a negative integer as its exponent, and a complex number
// needs a whole one.
func (a *Array) Pow(x Operand) *Array {
	const mostProducts = 128 // Beyond this exponent, repeated products are no more accurate than a logarithm.
	return a.binary(x, Int32, func(a, b *Array) *Array {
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
	})
}

// wholePowers is like wholePower for an array of exponents.
func (a *Array) wholePowers(exponents *Array) *Array {
	result, square, rest := Full(1), a, exponents.Abs()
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
		abort.Errorf("an integer has no negative power; convert it with AsType(array.Float32)")
	}
	return result
}

// wholePower computes a power by repeated squaring.
func (a *Array) wholePower(n int) *Array {
	switch {
	case n < 0:
		return Full(1).Div(a.wholePower(-n))
	case n == 0:
		return Full(1, a.shape()...).AsType(a.dtype)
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

// power has the special cases of pow in IEEE 754.
func power(base, exponent *lazy.Tensor) *Array {
	x, p := floats(base), floats(exponent)
	size := x.Abs()
	result := Where(p.Equal(0).Or(size.Equal(1)), 1.0, size.Log().Mul(p).Exp())
	hasSignBit := x.Minimum(floats(base.Apply(kernel.Reciprocal))).Less(0)
	isOdd := floats(unsigned(exponent, 2)).Equal(1)
	result = Where(hasSignBit.And(isOdd), result.Neg(), result)
	return Where(x.Less(0).And(x.IsFinite()).And(p.NotEqual(p.Floor())), math.NaN(), result)
}
