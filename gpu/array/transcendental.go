package array

import (
	"math"
	"strconv"

	"idlemesh/gpu/kernel"
)

// The device has no kernel for the functions in this file, so they are composed of those that it has.

// Expm1 returns exp(a) - 1, which is accurate near zero too.
func (a *Array) Expm1() *Array {
	return a.function(func(x *Array) *Array {
		t := x.Mul(0.5).Tanh()
		return Where(x.Abs().Less(1), t.Mul(2).Div(Full(1).Sub(t)), x.Exp().Sub(1))
	})
}

// Log1p returns log(1 + a), which is accurate near zero too.
func (a *Array) Log1p() *Array {
	return a.function(func(x *Array) *Array {
		sum := x.Add(1)
		corrected := sum.Log().Mul(x.Div(sum.Sub(1))) // The factor undoes the rounding of the sum.
		return Where(sum.Equal(1).Or(sum.Equal(math.Inf(1))), x, corrected)
	}).withDomain(-1, math.Inf(1))
}

// Log2 returns the logarithms to base 2. The result is exact for a power of 2.
func (a *Array) Log2() *Array {
	return a.logarithm(math.Ln2, -1074, 1023, func(n int) float64 { return math.Ldexp(1, n) }).withDomain(0, math.Inf(1))
}

// Log10 returns the logarithms to base 10. The result is exact for a power of 10.
func (a *Array) Log10() *Array {
	return a.logarithm(math.Ln10, -323, 308, func(n int) float64 {
		power, _ := strconv.ParseFloat("1e"+strconv.Itoa(n), 64) // math.Pow10 is not always the nearest number.
		return power
	}).withDomain(0, math.Inf(1))
}

// logarithm returns the logarithms to a base, given its natural logarithm and its powers from least to most. An element
// that is such a power gets exactly its exponent.
func (a *Array) logarithm(ofBase float64, least, most int, power func(int) float64) *Array {
	const nearly = 0x1p-13 // A subnormal number may be the nearest to a power, and yet far from it.
	return a.function(func(x *Array) *Array {
		powers := make([]float64, most-least+1)
		for i := range powers {
			powers[i] = power(least + i)
		}
		result := x.Log().Mul(1 / ofBase)
		exponents := result.Round().as(Int32).Clip(least, most)
		isNearlyWhole := result.Sub(result.Round()).Abs().Less(nearly)
		isPower := FromSlice(powers).as(x.dtype).At(exponents.Sub(least)).Equal(x).And(isNearlyWhole)
		return Where(isPower, exponents.as(x.dtype), result)
	})
}

// Cbrt returns the cube roots.
func (a *Array) Cbrt() *Array {
	return a.function(func(x *Array) *Array {
		guess := x.Abs().Log().Div(3).Exp().Mul(x.Sign())
		root := guess.Add(x.Div(guess.Square()).Sub(guess).Div(3)) // This step of Newton's fails for 0 and infinity.
		return Where(root.IsNaN(), x, root)
	})
}

// ofTwo applies a function of real floats to a and x, after converting both to one type.
func (a *Array) ofTwo(x Operand, f func(a, b *Array) *Array) *Array {
	return a.binary(x, func(a, b *Array) *Array {
		t := resultType(a, b).inexact()
		if a.typing == typed && b.typing == typed && a.dtype.isWhole() && b.dtype.isWhole() {
			t = commonType(a.dtype.inexact(), b.dtype.inexact())
		} else if a.typing == typed && a.dtype.isInteger() && b.isGoInteger() { // It need not fit, as it becomes a float.
			t = a.dtype.inexact()
		}
		a, b = a.as(t), b.as(t)
		a.requireReal()
		return f(a, b)
	})
}

// Hypot returns sqrt(a² + x²), without overflow or underflow on the way.
func (a *Array) Hypot(x Operand) *Array {
	return a.ofTwo(x, func(a, b *Array) *Array {
		return Where(a.IsInf().Or(b.IsInf()), math.Inf(1), Complex(a, b).Abs())
	})
}

// polynomial evaluates a polynomial of degree 1 or more at a. The highest coefficient comes first.
func (a *Array) polynomial(coefficients ...float64) *Array {
	sum := a.Mul(coefficients[0]).Add(coefficients[1])
	for _, c := range coefficients[2:] {
		sum = sum.Mul(a).Add(c)
	}
	return sum
}

// Erf returns the error function. In float32, its absolute error is below 1e-6.
func (a *Array) Erf() *Array {
	const end, centre = 6, 0.46 // From the end on, the result rounds to 1.
	return a.function(func(x *Array) *Array {
		if x.dtype == Float32 {
			return x.apply(kernel.Erf)
		}
		// These are Chebyshev fits of erf(x)/x up to 1, and of erfc(x)·exp(x²) from there on.
		near := x.Square().polynomial(-7.795898827002142e-10, 1.3720064546777686e-08, -1.6208483801871705e-07,
			1.6447424703317362e-06, -1.492473690741966e-05, 0.00012055294904839707, -0.0008548325975389692,
			0.0052239776071164225, -0.02686617064323777, 0.11283791670945006, -0.37612638903183543, 1.1283791670955126)
		size := x.Abs().Minimum(end)
		far := Full(2).Div(size.Add(2)).Sub(centre).polynomial(0.06417709956997757, -0.050849788820614694,
			-0.0405229094276772, 0.08092366200702895, -0.002356731919108805, -0.09480399791692594, 0.0446517085720356,
			0.11681860375591883, -0.08841949900143906, -0.2067527396674644, 0.10293044009808222, 0.6187703080868256,
			0.8915276690676616, 0.7800557309886689, 0.222727159513046)
		return Where(size.Less(1), near.Mul(x), Full(1).Sub(far.Mul(size.Square().Neg().Exp())).Mul(x.Sign()))
	})
}

// Tan returns the tangents, as the quotient of Sin and Cos.
func (a *Array) Tan() *Array {
	return a.function(func(x *Array) *Array { return x.Sin().Div(x.Cos()) })
}

// ArcTan2 returns the angle of the point (x, a), from -π to π.
func (a *Array) ArcTan2(x Operand) *Array {
	return a.ofTwo(x, func(y, x *Array) *Array {
		return combine(kernel.Angle, y.as(Float64), x.as(Float64)).as(y.dtype)
	})
}

// ArcTan returns the inverse tangents.
func (a *Array) ArcTan() *Array { return a.function(func(x *Array) *Array { return x.ArcTan2(1) }) }

// ArcSin returns the inverse sines.
func (a *Array) ArcSin() *Array {
	return a.function(func(x *Array) *Array { return x.ArcTan2(x.otherLeg()) }).withDomain(-1, 1)
}

// ArcCos returns the inverse cosines.
func (a *Array) ArcCos() *Array {
	return a.function(func(x *Array) *Array { return x.otherLeg().ArcTan2(x) }).withDomain(-1, 1)
}

// otherLeg returns sqrt(1 - a²) without cancellation.
func (a *Array) otherLeg() *Array { return a.Neg().Add(1).Mul(a.Add(1)).Sqrt() }

// Sinh returns the hyperbolic sines.
func (a *Array) Sinh() *Array {
	const negligibleFrom = 20 // From this argument on, exp(-x) does not count even in float64.
	return a.function(func(x *Array) *Array {
		size := x.Abs()
		t := size.Expm1()
		return Where(size.Less(negligibleFrom), t.Add(t.Div(t.Add(1))).Mul(0.5), size.halfExp()).Mul(x.Sign())
	})
}

// Cosh returns the hyperbolic cosines.
func (a *Array) Cosh() *Array {
	return a.function(func(x *Array) *Array {
		return x.halfExp().Add(x.Neg().halfExp()).Maximum(1)
	})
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
	return a.function(func(x *Array) *Array {
		size, square := x.Abs(), x.Square()
		moderate := size.Add(square.Div(square.Add(1).Sqrt().Add(1))).Log1p()
		return Where(size.Greater(hugeArgument), size.Log().Add(math.Ln2), moderate).Mul(x.Sign())
	})
}

// ArcCosh returns the inverse hyperbolic cosines.
func (a *Array) ArcCosh() *Array {
	return a.function(func(x *Array) *Array {
		t := x.Sub(1)
		moderate := t.Add(t.Sqrt().Mul(x.Add(1).Sqrt())).Log1p()
		return Where(x.Greater(hugeArgument), x.Log().Add(math.Ln2), moderate)
	}).withDomain(1, math.Inf(1))
}

// ArcTanh returns the inverse hyperbolic tangents.
func (a *Array) ArcTanh() *Array {
	return a.function(func(x *Array) *Array {
		size := x.Abs()
		return size.Mul(2).Div(size.Neg().Add(1)).Log1p().Mul(0.5).Mul(x.Sign())
	}).withDomain(-1, 1)
}
