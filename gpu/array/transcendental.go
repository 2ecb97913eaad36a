package array

import (
	"math"

	"idlemesh/gpu/array/internal/own"
)

// The device has no built-in kernel for the functions in this file. For float32 they are composed of built-in
// functions, so they need no own kernel.

// Expm1 returns exp(a) - 1, which is accurate near zero too.
func (a *Array) Expm1() *Array {
	return a.function(own.Expm1, func(x *Array) *Array {
		t := x.Mul(0.5).Tanh()
		return Where(x.Abs().Less(1), t.Mul(2).Div(Full(1).Sub(t)), x.Exp().Sub(1))
	})
}

// Log1p returns log(1 + a), which is accurate near zero too.
func (a *Array) Log1p() *Array {
	return a.function(own.Log1p, func(x *Array) *Array {
		sum := x.Add(1)
		corrected := sum.Log().Mul(x.Div(sum.Sub(1))) // The factor undoes the rounding of the sum.
		return Where(sum.Equal(1).Or(sum.Equal(math.Inf(1))), x, corrected)
	})
}

// Log2 returns the logarithms to base 2. The result is exact for a power of 2.
func (a *Array) Log2() *Array {
	const largestExponent = 126
	return a.function(own.Log2, func(x *Array) *Array { return x.logarithm(2, largestExponent) })
}

// Log10 returns the logarithms to base 10. The result is exact for a power of 10.
func (a *Array) Log10() *Array {
	const largestExponent = 37
	return a.function(own.Log10, func(x *Array) *Array { return x.logarithm(10, largestExponent) })
}

// logarithm returns the logarithms of the float32 array a to a base. It first divides by the nearest power of the base,
// so that an exact power leaves 1 and gets an exact result.
func (a *Array) logarithm(base float64, largestExponent int) *Array {
	powers := make([]float64, 2*largestExponent+1)
	for i := range powers {
		powers[i] = math.Pow(base, float64(i-largestExponent))
	}
	scale := 1 / math.Log(base)
	exponents := a.Log().Mul(scale).Round().AsType(Int32).Clip(-largestExponent, largestExponent)
	nearest := FromSlice(powers).At(exponents.Add(largestExponent))
	return a.Div(nearest).Log().Mul(scale).Add(exponents)
}

// Cbrt returns the cube roots.
func (a *Array) Cbrt() *Array {
	return a.function(own.Cbrt, func(x *Array) *Array {
		guess := x.Abs().Log().Div(3).Exp().Mul(x.Sign())
		root := guess.Add(x.Div(guess.Square()).Sub(guess).Div(3)) // This step of Newton's fails for 0 and infinity.
		return Where(root.IsNaN(), x, root)
	})
}

// Hypot returns sqrt(a² + x²), without overflow or underflow on the way.
func (a *Array) Hypot(x Operand) *Array {
	return a.binary(x, Float32, func(a, b *Array) *Array {
		if a.wide != nil {
			return a.call(own.Hypot, a, b)
		}
		return Where(a.IsInf().Or(b.IsInf()), math.Inf(1), Complex(a, b).Abs())
	})
}

// Tan returns the tangents, as the quotient of Sin and Cos.
func (a *Array) Tan() *Array {
	return a.function(own.Tan, func(x *Array) *Array { return x.Sin().Div(x.Cos()) })
}

// ArcTan2 returns the angle of the point (x, a), from -π to π.
func (a *Array) ArcTan2(x Operand) *Array {
	return a.binary(x, Float32, func(y, x *Array) *Array {
		if y.wide != nil {
			return y.call(own.ArcTan2, y, x)
		}
		y.requireReal()
		height, width := y.Abs(), x.Abs()
		// The ratio of two zeros counts as 0, and that of two infinities as 1.
		ratio := Where(height.Equal(width), height.Sign(), height.Minimum(width).Div(height.Maximum(width)))
		angle := ratio.firstOctant()
		angle = Where(height.Greater(width), Full(math.Pi/2).Sub(angle), angle)
		angle = Where(x.hasSignBit(), Full(math.Pi).Sub(angle), angle)
		return Where(y.hasSignBit(), angle.Neg(), angle)
	})
}

// firstOctant returns the inverse tangent of the float32 a from 0 to 1, with the polynomial of Cephes's atanf.
func (a *Array) firstOctant() *Array {
	const tanOfEighthPi = math.Sqrt2 - 1
	isUpper := a.Greater(tanOfEighthPi)
	t := Where(isUpper, a.Sub(1).Div(a.Add(1)), a)
	z := t.Square()
	series := z.Mul(8.05374449538e-2).Sub(1.38776856032e-1).Mul(z).Add(1.99777106478e-1).Mul(z).Sub(3.33329491539e-1)
	return series.Mul(z).Mul(t).Add(t).Add(isUpper.Mul(math.Pi / 4))
}

// ArcTan returns the inverse tangents.
func (a *Array) ArcTan() *Array { return a.ArcTan2(1) }

// ArcSin returns the inverse sines.
func (a *Array) ArcSin() *Array {
	x := a.realFloats()
	return x.ArcTan2(x.otherLeg())
}

// ArcCos returns the inverse cosines.
func (a *Array) ArcCos() *Array {
	x := a.realFloats()
	return x.otherLeg().ArcTan2(x)
}

// otherLeg returns sqrt(1 - a²) without cancellation.
func (a *Array) otherLeg() *Array { return a.Neg().Add(1).Mul(a.Add(1)).Sqrt() }

// realFloats returns the elements of a real array as Float32, or as Float64 if it is wide.
func (a *Array) realFloats() *Array {
	return a.then(func() *Array {
		a.requireReal()
		return a.atLeast(Float32)
	})
}

// Sinh returns the hyperbolic sines.
func (a *Array) Sinh() *Array {
	const negligibleFrom = 20 // From this argument on, exp(-x) does not count even in float64.
	x := a.realFloats()
	size := x.Abs()
	t := size.Expm1()
	return Where(size.Less(negligibleFrom), t.Add(t.Div(t.Add(1))).Mul(0.5), size.halfExp()).Mul(x.Sign())
}

// Cosh returns the hyperbolic cosines.
func (a *Array) Cosh() *Array {
	x := a.realFloats()
	return x.halfExp().Add(x.Neg().halfExp()).Maximum(1)
}

// halfExp returns exp(a)/2, which is finite for some a whose exp is not.
func (a *Array) halfExp() *Array {
	root := a.Mul(0.5).Exp()
	return root.Mul(0.5).Mul(root)
}

// hugeArgument is where the inverse hyperbolic functions become log(2x) even in float64. Its square is finite.
const hugeArgument = 1 << 28

// ArcSinh returns the inverse hyperbolic sines.
func (a *Array) ArcSinh() *Array {
	x := a.realFloats()
	size, square := x.Abs(), x.Square()
	moderate := size.Add(square.Div(square.Add(1).Sqrt().Add(1))).Log1p()
	return Where(size.Greater(hugeArgument), size.Log().Add(math.Ln2), moderate).Mul(x.Sign())
}

// ArcCosh returns the inverse hyperbolic cosines.
func (a *Array) ArcCosh() *Array {
	x := a.realFloats()
	t := x.Sub(1)
	moderate := t.Add(t.Sqrt().Mul(x.Add(1).Sqrt())).Log1p()
	return Where(x.Greater(hugeArgument), x.Log().Add(math.Ln2), moderate)
}

// ArcTanh returns the inverse hyperbolic tangents.
func (a *Array) ArcTanh() *Array {
	x := a.realFloats()
	size := x.Abs()
	return size.Mul(2).Div(size.Neg().Add(1)).Log1p().Mul(0.5).Mul(x.Sign())
}
