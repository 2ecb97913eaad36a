package array

import (
	"math"

	"idlemesh/gpu/array/internal/own"
	"idlemesh/gpu/kernel"
)

// function applies an elementwise float function that has two implementations. A wide array is converted to Float64 for
// the own kernel ofFloat64, and any other array to Float32 for ofFloat32.
func (a *Array) function(ofFloat64 any, ofFloat32 func(x *Array) *Array) *Array {
	return a.then(func() *Array {
		if a.wide != nil {
			return a.call(ofFloat64, a.as(Float64))
		}
		return ofFloat32(a.as(Float32))
	})
}

// apply computes an elementwise float function: with the built-in kernel's function f in float32, or with the own
// kernel ofFloat64 if a has a wide type.
func (a *Array) apply(f kernel.Function, ofFloat64 any) *Array {
	return a.function(ofFloat64, func(x *Array) *Array { return floats(x.tensor().Apply(f)) })
}

// Abs returns the magnitudes.
func (a *Array) Abs() *Array {
	return a.then(func() *Array {
		switch a.dtype {
		case Bool, Uint32, Uint64:
			return a
		case Int64:
			return a.Maximum(a.Neg())
		case Int32:
			magnitudes := a.Mul(a.Sign())
			if a.bounds.low == math.MinInt32 { // That element wraps to itself.
				return magnitudes
			}
			return magnitudes.within(interval{0, a.bounds.magnitude()})
		case Complex64:
			unit, scale := a.scaledDown()
			return unit.squaredNorm().Sqrt().Mul(scale)
		}
		return a.apply(kernel.Abs, own.Abs)
	})
}

// Sign returns -1, 0 or 1, and keeps NaN.
func (a *Array) Sign() *Array {
	return a.then(func() *Array {
		switch a.dtype {
		case Bool:
			noticeBooleans()
			return a.as(Int32).from(fromDefault)
		case Int32:
			return integers(a.rounded().Apply(kernel.Sign), interval{-1, 1}).from(a.origin)
		case Uint32, Uint64:
			return a.Minimum(1)
		case Int64:
			return a.Clip(-1, 1)
		}
		return a.function(own.Sign, func(x *Array) *Array {
			return floats(x.tensor().Apply(kernel.Sign).With(kernel.Plus, 0)) // NumPy gives +0 for -0.
		})
	})
}

// Sqrt returns the square roots.
func (a *Array) Sqrt() *Array { return a.apply(kernel.Sqrt, own.Sqrt) }

// Exp returns e to the power of a, which may be complex.
func (a *Array) Exp() *Array {
	if !a.isReal() {
		return Complex(a.Imag().Cos(), a.Imag().Sin()).Mul(a.Real().Exp())
	}
	return a.apply(kernel.Exp, own.Exp)
}

// Log returns the natural logarithms.
func (a *Array) Log() *Array { return a.apply(kernel.Log, own.Log) }

// Tanh returns the hyperbolic tangents.
func (a *Array) Tanh() *Array { return a.apply(kernel.Tanh, own.Tanh) }

// Sigmoid returns 1/(1 + exp(-a)).
func (a *Array) Sigmoid() *Array { return a.apply(kernel.Sigmoid, own.Sigmoid) }

// Erf returns the error function, with an absolute error below 1e-6.
func (a *Array) Erf() *Array { return a.apply(kernel.Erf, own.Erf) }

// Sin returns the sines. An angle beyond a million may count as a neighbouring float32.
func (a *Array) Sin() *Array { return a.periodic(kernel.Sin, own.Sin) }

// Cos returns the cosines, with the accuracy of Sin.
func (a *Array) Cos() *Array { return a.periodic(kernel.Cos, own.Cos) }

func (a *Array) periodic(f kernel.Function, ofFloat64 any) *Array {
	return a.function(ofFloat64, func(angles *Array) *Array { return floats(angles.tensor().Periodic(f)) })
}

// Floor rounds down.
func (a *Array) Floor() *Array { return a.round(kernel.Floor, own.Floor) }

// Ceil rounds up.
func (a *Array) Ceil() *Array { return a.round(kernel.Ceil, own.Ceil) }

// Round rounds to the nearest whole number, and halves to the even one.
func (a *Array) Round() *Array { return a.round(kernel.Round, own.Round) }

// Trunc rounds towards zero.
func (a *Array) Trunc() *Array {
	if a.Err() == nil && a.dtype.isWhole() {
		return a
	}
	return Where(a.Less(0), a.Ceil(), a.Floor())
}

func (a *Array) round(f kernel.Function, ofFloat64 any) *Array {
	if a.Err() == nil && a.dtype.isWhole() {
		return a
	}
	return a.apply(f, ofFloat64)
}
