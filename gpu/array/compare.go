package array

import (
	"math"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/array/internal/own"
	"idlemesh/gpu/kernel"
)

// comparison converts a and x to a common type, and applies the comparison f to them. Unlike binary, it stays exact
// when it compares floats with integers that float32 would round.
func (a *Array) comparison(x Operand, f func(a, b *Array) *Array) *Array {
	const beyondInt32 = 1 << 32
	return a.then(func() *Array {
		if b, isArray := x.(*Array); isArray && b.Err() == nil {
			switch {
			case a.hasLimbs() && b.dtype == Float32:
				return f(a.besideFloats(b.tensor(), 0))
			case b.hasLimbs() && a.dtype == Float32:
				right, left := b.besideFloats(a.tensor(), 0)
				return f(left, right)
			}
		} else if value, whole, isNumber := realNumber(x); isNumber && !whole && a.dtype <= Int32 {
			// An integer compares alike with every number between two consecutive integers, so their midpoint can
			// replace x.
			value = min(max((math.Floor(value)+math.Ceil(value))/2, -beyondInt32), beyondInt32)
			nearest := float32(value)
			if a.hasLimbs() || float64(nearest) != value {
				return f(a.besideFloats(graph().Full(nearest), float32(value-float64(nearest))))
			}
			return f(a.pair(value, Bool))
		}
		return f(a.pair(x, Bool))
	})
}

// besideFloats prepares an exact comparison of the integers a, which float32 may not hold, with the number y + rest,
// where y is that number rounded to float32. It returns two float arrays that compare in the same way. They are the
// rounded values where these differ, because rounding keeps the order, and otherwise the two rounding errors.
func (a *Array) besideFloats(y *lazy.Tensor, rest float32) (left, right *Array) {
	x := a.rounded()
	isTie := x.Combine(kernel.Equal, y)
	return floats(isTie.Select(a.roundingErrors(x), x)), floats(isTie.Select(graph().Full(rest), y))
}

// compare applies a comparison of the kernel to two arrays of one type.
func compare(f kernel.Function, a, b *Array) *Array {
	switch {
	case a.wide != nil:
		op := own.Equal + own.Op(f-kernel.Equal) // Both list the comparisons in one order.
		compareWide := a.kernelFor(own.CompareUint32, own.CompareInt64, own.CompareUint64, own.CompareFloat64)
		return booleans(a.call(compareWide, op, a, b).tensor())
	case a.hasLimbs() || b.hasLimbs():
		return booleans(difference(a, b).With(f, 0))
	case a.dtype == Complex64 && f == kernel.Equal:
		return a.Real().Equal(b.Real()).And(a.Imag().Equal(b.Imag()))
	case a.dtype == Complex64 && f == kernel.NotEqual:
		return a.Equal(b).Not()
	}
	a.requireReal()
	return booleans(a.tensor().Combine(f, b.tensor()))
}

// Equal returns a == x.
func (a *Array) Equal(x Operand) *Array {
	return a.comparison(x, func(a, b *Array) *Array { return compare(kernel.Equal, a, b) })
}

// NotEqual returns a != x.
func (a *Array) NotEqual(x Operand) *Array {
	return a.comparison(x, func(a, b *Array) *Array { return compare(kernel.NotEqual, a, b) })
}

// Less returns a < x.
func (a *Array) Less(x Operand) *Array {
	return a.comparison(x, func(a, b *Array) *Array { return compare(kernel.Less, a, b) })
}

// LessEqual returns a <= x.
func (a *Array) LessEqual(x Operand) *Array {
	return a.comparison(x, func(a, b *Array) *Array { return compare(kernel.LessOrEqual, a, b) })
}

// Greater returns a > x.
func (a *Array) Greater(x Operand) *Array {
	return a.comparison(x, func(a, b *Array) *Array { return compare(kernel.Less, b, a) })
}

// GreaterEqual returns a >= x.
func (a *Array) GreaterEqual(x Operand) *Array {
	return a.comparison(x, func(a, b *Array) *Array { return compare(kernel.LessOrEqual, b, a) })
}

// IsNaN returns where a is NaN.
func (a *Array) IsNaN() *Array {
	if a.Err() == nil && a.dtype.isWhole() {
		return Full(false, a.shape()...)
	}
	return a.NotEqual(a)
}

// IsInf returns where a is infinite.
func (a *Array) IsInf() *Array {
	if !a.isReal() {
		return a.Real().IsInf().Or(a.Imag().IsInf())
	}
	return a.IsFinite().Or(a.IsNaN()).Not()
}

// IsFinite returns where a is neither infinite nor NaN.
func (a *Array) IsFinite() *Array {
	if !a.isReal() {
		return a.Real().IsFinite().And(a.Imag().IsFinite())
	}
	if a.Err() == nil && a.dtype.isWhole() {
		return Full(true, a.shape()...)
	}
	return a.Abs().Less(math.Inf(1))
}

// And returns where both a and x are nonzero, like NumPy's logical_and.
func (a *Array) And(x Operand) *Array { return a.logical(kernel.Times, x) }

// Or returns where a or x is nonzero, like NumPy's logical_or.
func (a *Array) Or(x Operand) *Array { return a.logical(kernel.Most, x) }

// Not returns where a is zero.
func (a *Array) Not() *Array { return a.Equal(0) }

func (a *Array) logical(f kernel.Function, x Operand) *Array {
	return try(func() *Array { return booleans(a.as(Bool).tensor().Combine(f, toArray(x).as(Bool).tensor())) })
}

// Where returns yes where the condition is nonzero, and no elsewhere.
func Where(condition *Array, yes, no Operand) *Array {
	return try(func() *Array {
		mask := condition.as(Bool)
		if a, ok := yes.(*Array); ok && a.runner() != nil {
			first, second := a.pair(no, Bool)
			return selectWide(mask, first, second)
		}
		if a, ok := no.(*Array); ok && a.runner() != nil {
			second, first := a.pair(yes, Bool)
			return selectWide(mask, first, second)
		}
		holds := mask.tensor()
		return merge(func(t []*lazy.Tensor) *lazy.Tensor { return holds.Select(t[0], t[1]) }, toArray(yes), toArray(no))
	})
}

// Minimum returns the smaller of a and x, element by element. It is NaN where either is.
func (a *Array) Minimum(x Operand) *Array {
	return a.binary(x, Bool, func(a, b *Array) *Array {
		if a.wide != nil {
			return combineWide(own.Min, a, b)
		}
		bounds := interval{min(a.bounds.low, b.bounds.low), min(a.bounds.high, b.bounds.high)}
		return extreme(kernel.Least, (*Array).Less, bounds, a, b)
	})
}

// Maximum returns the larger of a and x, element by element. It is NaN where either is.
func (a *Array) Maximum(x Operand) *Array {
	return a.binary(x, Bool, func(a, b *Array) *Array {
		if a.wide != nil {
			return combineWide(own.Max, a, b)
		}
		bounds := interval{max(a.bounds.low, b.bounds.low), max(a.bounds.high, b.bounds.high)}
		return extreme(kernel.Most, (*Array).Greater, bounds, a, b)
	})
}

func extreme(f kernel.Function, wins binaryFunc, bounds interval, a, b *Array) *Array {
	a.requireReal()
	if a.hasLimbs() || b.hasLimbs() {
		return Where(wins(a, b), a, b).within(bounds)
	}
	result := combineParts(f, a, b)
	result.bounds = bounds
	return result
}

// Clip limits a to the range from low to high.
func (a *Array) Clip(low, high Operand) *Array { return a.Maximum(low).Minimum(high) }
