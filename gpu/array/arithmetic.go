package array

import (
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// combine applies a binary function of the kernel to the corresponding parts of two arrays of one type.
func combine(f kernel.Function, a, b *Array) *Array {
	out := new(struct { // This is the commonest operation, and an allocation is a quarter of its cost.
		Array
		first lazy.Tensor
	})
	out.dtype = a.dtype
	storage := a.dtype.storage()
	if a.dtype.isWhole() {
		exact := a.bounds.combined(f, b.bounds)
		out.bounds, storage = exact.in(a.dtype), a.dtype.storageFor(exact.union(a.bounds).union(b.bounds))
	}
	x := a.re.Cast(storage)
	y := x
	if b != a {
		y = b.re.Cast(storage)
	}
	out.re = x.CombineIn(&out.first, f, y)
	if a.im != nil {
		out.im = a.im.Cast(storage).Combine(f, b.im.Cast(storage))
	}
	return &out.Array
}

// numeric converts booleans to Int8, as NumPy does for an operation that it lacks for them.
func numeric(a, b *Array) (_, _ *Array) {
	a.requireReal()
	if a.dtype == Bool {
		return a.as(Int8), b.as(Int8)
	}
	return a, b
}

// Add returns a + x. For two booleans, that is Or.
func (a *Array) Add(x Operand) *Array {
	return a.binary(x, func(a, b *Array) *Array {
		a, b = a.pair(b)
		if a.dtype == Bool {
			return combine(kernel.BitOr, a, b)
		}
		return combine(kernel.Plus, a, b)
	})
}

// Sub returns a - x.
func (a *Array) Sub(x Operand) *Array {
	return a.binary(x, func(a, b *Array) *Array {
		a, b = a.pair(b)
		a.refuseBooleans()
		return combine(kernel.Minus, a, b)
	})
}

// Mul returns a·x, element by element.
func (a *Array) Mul(x Operand) *Array {
	return a.binary(x, func(a, b *Array) *Array { return guardedProduct(a, b, multiply(a, b)) })
}

func multiply(a, b *Array) *Array {
	if !a.isReal() || !b.isReal() {
		return mulComplex(a.partsBeside(b), b.partsBeside(a))
	}
	a, b = a.pair(b)
	return combine(kernel.Times, a, b)
}

// Scale returns a·factor. Unlike Mul, it always gives floats.
func (a *Array) Scale(factor float64) *Array { return a.Mul(factor) }

// Div returns a/x. For integers, it gives float64.
func (a *Array) Div(x Operand) *Array {
	divisor, isNumber := realNumber(x)
	quotient := a.binary(x, func(a, b *Array) *Array {
		if !a.isReal() || !b.isReal() {
			return divComplex(a.partsBeside(b), b.partsBeside(a))
		}
		t := resultType(a, b)
		if t.isWhole() {
			t = Float64
		}
		// The reciprocal of a power of two is exact, and a product takes a fraction of a quotient's time.
		if isNumber && isSmallPowerOfTwo(divisor) {
			return a.as(t).Mul(1 / divisor)
		}
		return combine(kernel.Over, a.as(t), b.as(t))
	})
	if isNumber {
		return quotient
	}
	return quotient.withDomain(math.Inf(-1), math.Inf(1))
}

func isSmallPowerOfTwo(x float64) bool {
	fraction, exponent := math.Frexp(x)
	return fraction == 0.5 && -64 < exponent && exponent < 64
}

// FloorDiv returns a/x, rounded down. For integers it is zero where x is.
func (a *Array) FloorDiv(x Operand) *Array {
	return a.binary(x, func(a, b *Array) *Array {
		a, b = a.pair(b)
		if a, b = numeric(a, b); a.dtype.isInteger() {
			return combine(kernel.Over, a, b)
		}
		// The remainder tells on which side of a whole number the exact quotient lies.
		rest, ratio := combine(kernel.Modulo, a, b), a.Div(b)
		quotient := Where(b.IsInf(), rest.IsInf().as(a.dtype).Neg().Add(a.Mul(0)), ratio.Sub(rest.Div(b)).Round())
		return Where(b.Equal(0), ratio, quotient)
	}).withJumps()
}

// Mod returns the remainder of FloorDiv, which has the sign of x.
func (a *Array) Mod(x Operand) *Array {
	return a.binary(x, func(a, b *Array) *Array {
		a, b = a.pair(b)
		a, b = numeric(a, b)
		return combine(kernel.Modulo, a, b)
	}).withJumps()
}

// Neg returns -a.
func (a *Array) Neg() *Array {
	return a.unary(func(a *Array) *Array {
		a.refuseBooleans()
		if x := a.settled(); !x.dtype.isInteger() {
			return x.each(func(t *lazy.Tensor) *lazy.Tensor { return t.Apply(kernel.Neg) })
		}
		return a.filled(0).Sub(a)
	})
}

// Square returns a·a.
func (a *Array) Square() *Array {
	return a.unary(func(a *Array) *Array {
		x := a.settled()
		if x.dtype == Bool {
			x = x.as(Int8)
		}
		square := x.Mul(x)
		if x.dtype.isInteger() && square.failure() == nil && square.bounds != x.dtype.limits() {
			square.bounds.low = 0
		}
		return square
	})
}

// BitAnd returns a & x. Like BitOr, BitXor and the shifts, it takes integers or booleans.
func (a *Array) BitAnd(x Operand) *Array { return a.bitwise(kernel.BitAnd, x) }

// BitOr returns a | x.
func (a *Array) BitOr(x Operand) *Array { return a.bitwise(kernel.BitOr, x) }

// BitXor returns a ^ x.
func (a *Array) BitXor(x Operand) *Array { return a.bitwise(kernel.BitXor, x) }

// ShiftLeft returns a << x. As in NumPy, a count that is negative or beyond the width shifts all bits out.
func (a *Array) ShiftLeft(x Operand) *Array { return a.bitwise(kernel.ShiftLeft, x) }

// ShiftRight returns a >> x, which repeats the sign of a signed type.
func (a *Array) ShiftRight(x Operand) *Array { return a.bitwise(kernel.ShiftRight, x) }

// BitNot returns NumPy's ~a.
func (a *Array) BitNot() *Array {
	return a.then(func() *Array {
		a.requireBits()
		if a.dtype == Bool {
			return a.Not()
		}
		return a.filled(-1).Sub(a)
	})
}

func (a *Array) requireBits() {
	if !a.dtype.isWhole() {
		abort.Errorf("bit operations need integers or booleans that have a common type, not %v; convert with AsType", a.dtype)
	}
}

func (a *Array) bitwise(f kernel.Function, x Operand) *Array {
	return a.binary(x, func(a, b *Array) *Array {
		a, b = a.pair(b)
		a.requireBits()
		if f == kernel.ShiftLeft || f == kernel.ShiftRight {
			a, b = numeric(a, b)
		}
		return combine(f, a, b)
	})
}
