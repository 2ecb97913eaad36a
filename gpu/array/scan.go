package array

import (
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// CumSum returns the running sums along an axis. As in NumPy, a sum never moves against the sign of a term, and stays
// the same after a zero.
func (a *Array) CumSum(axis int) *Array { return a.accumulate(kernel.Plus, axis) }

// CumProd returns the running products along an axis.
func (a *Array) CumProd(axis int) *Array { return a.accumulate(kernel.Times, axis) }

// CumMin returns the running minima along an axis, like numpy.minimum.accumulate.
func (a *Array) CumMin(axis int) *Array { return a.accumulate(kernel.Least, axis) }

// CumMax returns the running maxima along an axis, like numpy.maximum.accumulate.
func (a *Array) CumMax(axis int) *Array { return a.accumulate(kernel.Most, axis) }

func (a *Array) accumulate(f kernel.Function, axis int) *Array {
	return a.unary(func(a *Array) *Array {
		axis, t, isArithmetic := a.axis(axis), a.dtype, f == kernel.Plus || f == kernel.Times
		if isArithmetic {
			t = t.accumulator()
		} else {
			a.requireReal()
		}
		if f == kernel.Times && !a.isReal() {
			return a.settled().productsByDoubling(axis)
		}
		bounds := a.bounds.folded(f, a.shape()[axis])
		register := t.storageFor(bounds).Register()
		if isArithmetic && register == kernel.F32 { // Thousands of terms in a row would lose digits.
			register = kernel.F64
		}
		result := a.settled().each(func(part *lazy.Tensor) *lazy.Tensor {
			return part.Cast(register).Scan(f, axis).Cast(t.storageFor(bounds))
		})
		result.dtype, result.bounds = t, bounds.in(t)
		return result
	})
}

// productsByDoubling returns the running products of complex numbers, in steps that each double the number of factors.
func (a *Array) productsByDoubling(axis int) *Array {
	for done := 1; done < a.shape()[axis]; done *= 2 {
		a = Concat(axis, a.Slice(axis, 0, done), a.Slice(axis, done, End).Mul(a.Slice(axis, 0, -done)))
	}
	return a
}
