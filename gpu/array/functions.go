package array

import (
	"math"

	"idlemesh/gpu/kernel"
)

// function applies an elementwise function of real floats.
func (a *Array) function(f func(x *Array) *Array) *Array {
	return a.unary(func(a *Array) *Array {
		a.requireReal()
		return f(a.as(a.dtype.inexact()))
	})
}

// apply computes a unary function of the kernel.
func (a *Array) apply(f kernel.Function) *Array {
	return a.function(func(x *Array) *Array { return newArray(x.dtype, x.tensor().Apply(f)) })
}

// Abs returns the magnitudes.
func (a *Array) Abs() *Array {
	return a.unary(func(a *Array) *Array {
		switch x := a.settled(); x.dtype.kind() {
		case boolKind, unsignedKind:
			return x
		case signedKind:
			if x.bounds.low == x.dtype.limits().low { // That element wraps to itself.
				return x.Maximum(x.Neg())
			}
			return x.Maximum(x.Neg()).within(interval{0, x.bounds.magnitude()})
		case complexKind:
			unit, scale := x.scaledDown()
			return unit.squaredNorm().Sqrt().Mul(scale)
		}
		return a.apply(kernel.Abs)
	})
}

// Sign returns -1, 0 or 1, and keeps NaN.
func (a *Array) Sign() *Array {
	return a.unary(func(a *Array) *Array {
		a.refuseBooleans()
		switch a.dtype.kind() {
		case unsignedKind:
			return a.Minimum(1)
		case signedKind:
			return a.Clip(-1, 1)
		}
		return a.apply(kernel.Sign).Add(0) // NumPy gives +0 for -0.
	})
}

// Sqrt returns the square roots.
func (a *Array) Sqrt() *Array { return a.apply(kernel.Sqrt).withDomain(0, math.Inf(1)) }

// Exp returns e to the power of a, which may be complex.
func (a *Array) Exp() *Array {
	if !a.isReal() {
		return Complex(a.Imag().Cos(), a.Imag().Sin()).Mul(a.Real().Exp())
	}
	return a.apply(kernel.Exp)
}

// Log returns the natural logarithms.
func (a *Array) Log() *Array { return a.apply(kernel.Log).withDomain(0, math.Inf(1)) }

// Tanh returns the hyperbolic tangents.
func (a *Array) Tanh() *Array { return a.apply(kernel.Tanh) }

// Sigmoid returns 1/(1 + exp(-a)).
func (a *Array) Sigmoid() *Array { return a.apply(kernel.Sigmoid) }

// Sin returns the sines. An angle beyond a million in float32, or beyond 2^53 in float64, may count as a neighbouring
// number of its type.
func (a *Array) Sin() *Array { return a.periodic(kernel.Sin) }

// Cos returns the cosines, with the accuracy of Sin.
func (a *Array) Cos() *Array { return a.periodic(kernel.Cos) }

func (a *Array) periodic(f kernel.Function) *Array {
	return a.function(func(x *Array) *Array { return newArray(x.dtype, x.tensor().Periodic(f)) })
}

// Floor rounds down.
func (a *Array) Floor() *Array { return a.round(kernel.Floor) }

// Ceil rounds up.
func (a *Array) Ceil() *Array { return a.round(kernel.Ceil) }

// Round rounds to the nearest whole number, and halves to the even one.
func (a *Array) Round() *Array { return a.round(kernel.Round) }

// Trunc rounds towards zero.
func (a *Array) Trunc() *Array {
	return a.unary(func(a *Array) *Array {
		if a.dtype.isWhole() {
			return a.settled()
		}
		return Where(a.Less(0), a.Ceil(), a.Floor())
	}).withJumps()
}

func (a *Array) round(f kernel.Function) *Array {
	if a.failure() == nil && a.dtype.isWhole() {
		return a.unary((*Array).settled)
	}
	return a.apply(f).withJumps()
}
