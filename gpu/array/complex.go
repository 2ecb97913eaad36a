package array

import (
	"math"

	"idlemesh/gpu/array/internal/fourier"
	"idlemesh/gpu/array/internal/lazy"
	host "idlemesh/gpu/internal/runner/array"
)

func complexes(re, im *lazy.Tensor) *Array {
	return &Array{dtype: Complex64, parts: []*lazy.Tensor{re, im}}
}

// isReal reports whether a is not complex, which holds for a failed array too.
func (a *Array) isReal() bool { return a == nil || a.dtype != Complex64 }

func (a *Array) complexParts() fourier.Complex {
	if a.isReal() {
		return fourier.Complex{Re: a.float()}
	}
	return fourier.Complex{Re: a.parts[0], Im: a.parts[1]}
}

// Complex returns re + i·im.
func Complex(re, im Operand) *Array {
	return try(func() *Array {
		x, y := toArray(re).float(), toArray(im).float()
		shape := host.Broadcast(x.Shape(), y.Shape())
		return complexes(x.Expand(shape...), y.Expand(shape...))
	})
}

// Real returns the real parts.
func (a *Array) Real() *Array {
	if a.isReal() {
		return a
	}
	return floats(a.parts[0])
}

// Imag returns the imaginary parts.
func (a *Array) Imag() *Array {
	if a.isReal() {
		return a.then(func() *Array { return a.filled(0, a.shape()...) })
	}
	return floats(a.parts[1])
}

// Conj returns the complex conjugates.
func (a *Array) Conj() *Array {
	if a.isReal() {
		return a
	}
	return Complex(a.Real(), a.Imag().Neg())
}

// mulComplex multiplies the complex a by b of any type.
func mulComplex(a, b *Array) *Array {
	z := b.complexParts().Mul(a.complexParts())
	return complexes(z.Re, z.Im)
}

// divComplex divides the complex a by b of any type.
func divComplex(a, b *Array) *Array {
	if b.isReal() {
		return Complex(a.Real().Div(b), a.Imag().Div(b))
	}
	unit, scale := b.scaledDown()
	return a.Mul(unit.Conj()).Div(unit.squaredNorm().Mul(scale))
}

// scaledDown divides the complex a by the larger of its real and imaginary magnitudes, so that squaring the parts
// neither overflows nor underflows. It also returns the divisor.
func (a *Array) scaledDown() (unit, scale *Array) {
	const smallestNormal = 0x1p-126
	scale = a.Real().Abs().Maximum(a.Imag().Abs()).Clip(smallestNormal, math.MaxFloat32)
	return a.Div(scale), scale
}

func (a *Array) squaredNorm() *Array {
	if a.isReal() {
		return a.Square()
	}
	return a.Real().Square().Add(a.Imag().Square())
}
