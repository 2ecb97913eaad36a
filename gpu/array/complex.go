package array

import (
	"math"

	host "idlemesh/gpu/internal/runner/array"
)

// isReal reports whether a is not complex, which holds for a failed array too.
func (a *Array) isReal() bool { return a == nil || a.dtype.kind() != complexKind }

// Complex returns re + i·im. It is complex128 if their common type needs that, and otherwise complex64.
func Complex(re, im Operand) *Array {
	return try(func() *Array { return toArray(re) }).binary(im, func(x, y *Array) *Array {
		x.requireReal()
		y.requireReal()
		t := resultType(x, y).inexact()
		shape := host.Broadcast(x.shape(), y.shape())
		return &Array{
			dtype: typeOf(complexKind, t.width()),
			re:    x.as(t).tensor().Expand(shape...), im: y.as(t).tensor().Expand(shape...),
		}
	})
}

// Real returns the real parts.
func (a *Array) Real() *Array {
	if a.isReal() {
		return a
	}
	return a.unary(func(a *Array) *Array { return &Array{dtype: a.dtype.part(), typing: a.typing, re: a.re} })
}

// Imag returns the imaginary parts.
func (a *Array) Imag() *Array {
	return a.unary(func(a *Array) *Array {
		if a.isReal() {
			return a.filled(0, a.shape()...)
		}
		return &Array{dtype: a.dtype.part(), typing: a.typing, re: a.im}
	})
}

// Conj returns the complex conjugates.
func (a *Array) Conj() *Array {
	if a.isReal() {
		return a
	}
	return Complex(a.Real(), a.Imag().Neg())
}

// partsBeside converts a to the width of its common type with another array. It stays real if it is.
func (a *Array) partsBeside(other *Array) *Array {
	t := resultType(a, other)
	if a.isReal() {
		return a.as(t.part())
	}
	return a.as(t)
}

// mulComplex multiplies arrays of one width, of which one may be real.
func mulComplex(a, b *Array) *Array {
	if a.isReal() {
		a, b = b, a
	}
	x, y := a.Real(), a.Imag()
	if b.isReal() {
		return Complex(x.Mul(b), y.Mul(b))
	}
	return Complex(x.Mul(b.Real()).Sub(y.Mul(b.Imag())), x.Mul(b.Imag()).Add(y.Mul(b.Real())))
}

// divComplex divides arrays of one width, of which one may be real.
func divComplex(a, b *Array) *Array {
	if b.isReal() {
		return Complex(a.Real().Div(b), a.Imag().Div(b))
	}
	unit, scale := b.scaledDown()
	return a.Mul(unit.Conj()).Div(unit.squaredNorm()).Div(scale)
}

// scaledDown divides the complex a by the larger of its real and imaginary magnitudes, so that squaring the parts
// neither overflows nor underflows. It also returns the divisor.
func (a *Array) scaledDown() (unit, scale *Array) {
	smallestNormal, largest := 0x1p-1022, math.MaxFloat64
	if a.dtype == Complex64 {
		smallestNormal, largest = 0x1p-126, math.MaxFloat32
	}
	scale = a.Real().Abs().Maximum(a.Imag().Abs()).Clip(smallestNormal, largest)
	return a.Div(scale), scale
}

func (a *Array) squaredNorm() *Array {
	if a.isReal() {
		return a.Square()
	}
	return a.Real().Square().Add(a.Imag().Square())
}
