package array

import (
	"idlemesh/gpu/kernel"
)

// apply returns a unary function of the kernel, for the elements as floats.
func (a *Array) apply(f kernel.Function) *Array {
	return try(func() *Array { return floats(a.float().Apply(f)) })
}

// Abs returns the magnitudes.
func (a *Array) Abs() *Array {
	return a.then(func() *Array {
		switch a.dtype {
		case Bool:
			return a
		case Int32:
			return a.Mul(a.Sign()).within(interval{0, a.bounds.magnitude()})
		case Complex64:
			unit, scale := a.scaledDown()
			return unit.squaredNorm().Sqrt().Mul(scale)
		}
		return a.apply(kernel.Abs)
	})
}

// Sign returns -1, 0 or 1, and keeps NaN.
func (a *Array) Sign() *Array {
	return a.then(func() *Array {
		sign := a.float().Apply(kernel.Sign)
		if a.dtype == Float32 {
			return floats(sign.With(kernel.Plus, 0)) // NumPy gives +0 for -0.
		}
		return integers(sign, interval{-1, 1})
	})
}

// Sqrt returns the square roots.
func (a *Array) Sqrt() *Array { return a.apply(kernel.Sqrt) }

// Exp returns e to the power of a, which may be complex.
func (a *Array) Exp() *Array {
	if !a.isReal() {
		return Complex(a.Imag().Cos(), a.Imag().Sin()).Mul(a.Real().Exp())
	}
	return a.apply(kernel.Exp)
}

// Log returns the natural logarithms.
func (a *Array) Log() *Array { return a.apply(kernel.Log) }

// Tanh returns the hyperbolic tangents.
func (a *Array) Tanh() *Array { return a.apply(kernel.Tanh) }

// Sigmoid returns 1/(1 + exp(-a)).
func (a *Array) Sigmoid() *Array { return a.apply(kernel.Sigmoid) }

// Erf returns the error function, with an absolute error below 1e-6.
func (a *Array) Erf() *Array { return a.apply(kernel.Erf) }

// Sin returns the sines. An angle beyond a million may count as a neighbouring float32.
func (a *Array) Sin() *Array { return a.periodic(kernel.Sin) }

// Cos returns the cosines, with the accuracy of Sin.
func (a *Array) Cos() *Array { return a.periodic(kernel.Cos) }

// periodic first brings the angles within the range of the kernel. It leaves those below half the period unchanged.
func (a *Array) periodic(f kernel.Function) *Array {
	const (
		limit  = 1 << 20
		period = 2006302.75 // This float32 is within 1e-5 of a multiple of 2π.
	)
	return try(func() *Array {
		x := a.float()
		periods := x.Scale(1/period).Apply(kernel.Round).With(kernel.Plus, 0) // Adding zero keeps the sign of -0 in x.
		return floats(x.Sub(periods.Scale(period)).Clip(-limit, limit).Apply(f))
	})
}

// Floor rounds down.
func (a *Array) Floor() *Array { return a.round(kernel.Floor) }

// Ceil rounds up.
func (a *Array) Ceil() *Array { return a.round(kernel.Ceil) }

// Round rounds to the nearest whole number, and halves to the even one.
func (a *Array) Round() *Array { return a.round(kernel.Round) }

func (a *Array) round(f kernel.Function) *Array {
	if a.Err() == nil && a.dtype <= Int32 {
		return a
	}
	return a.apply(f)
}
