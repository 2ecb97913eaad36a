package array

import (
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// compare applies a comparison of the kernel to two operands. As in NumPy, it is exact for any two integers, and for
// floats beside integers of 32 bits.
func compare(f kernel.Function, x, y Operand) *Array {
	return try(func() *Array {
		a, b := toArray(x), toArray(y)
		describe := func() (operation, []*Array) {
			return func(x []*Array) *Array { return compareArrays(f, x[0], x[1]) }, nil
		}
		if areStepNumbers([]*Array{a, b}) {
			return derive(describe, a, b)
		}
		return compareArrays(f, a, b).derived(describe, a, b).guardedBy(guardOfComparison(describe, a, b))
	})
}

func compareArrays(f kernel.Function, a, b *Array) *Array {
	t := comparisonType(a, b)
	switch {
	case t.kind() == complexKind && f == kernel.Equal:
		return a.as(t).Real().Equal(b.as(t).Real()).And(a.as(t).Imag().Equal(b.as(t).Imag()))
	case t.kind() == complexKind && f == kernel.NotEqual:
		return a.Equal(b).Not()
	case t == Float64 && a.dtype.isWhole() && b.dtype.isWhole():
		return compareSigns(f, a, b)
	}
	a.requireReal()
	b.requireReal()
	storage := t.storageFor(a.bounds.union(b.bounds))
	if t.isWhole() && t != Uint64 && a.bounds.union(b.bounds).fitsInt32() && a.re.DType() != b.re.DType() {
		storage = kernel.I32
	}
	return newArray(Bool, a.re.Cast(storage).Combine(f, b.re.Cast(storage)))
}

// comparisonType returns the common type of two arrays, or Float64 if Float32 might round their integers.
func comparisonType(a, b *Array) DType {
	t := resultType(a, b)
	if t != Float32 || !a.isRoundedByFloat32() && !b.isRoundedByFloat32() {
		return t
	}
	if (a.hasLooseBounds() || b.hasLooseBounds()) && a.hasMoreDigitsThanFloat32() && b.hasMoreDigitsThanFloat32() {
		noteEffect(always) // The bounds decide whether untyped floats are rounded.
	}
	return Float64
}

func (a *Array) isRoundedByFloat32() bool {
	return a.typing != goNumber && a.dtype.isWhole() && a.hasMoreDigitsThanFloat32()
}

// compareSigns compares Uint64 with a signed type. They compare like their signs where one is negative.
func compareSigns(f kernel.Function, a, b *Array) *Array {
	signs := compare(f, a.Sign().as(Int8), b.Sign().as(Int8))
	return Where(a.Less(0).Or(b.Less(0)), signs, compare(f, a.as(Uint64), b.as(Uint64)))
}

// Equal returns a == x.
func (a *Array) Equal(x Operand) *Array { return compare(kernel.Equal, a, x) }

// NotEqual returns a != x.
func (a *Array) NotEqual(x Operand) *Array { return compare(kernel.NotEqual, a, x) }

// Less returns a < x.
func (a *Array) Less(x Operand) *Array { return compare(kernel.Less, a, x) }

// LessEqual returns a <= x.
func (a *Array) LessEqual(x Operand) *Array { return compare(kernel.LessOrEqual, a, x) }

// Greater returns a > x.
func (a *Array) Greater(x Operand) *Array { return compare(kernel.Less, x, a) }

// GreaterEqual returns a >= x.
func (a *Array) GreaterEqual(x Operand) *Array { return compare(kernel.LessOrEqual, x, a) }

// IsNaN returns where a is NaN.
func (a *Array) IsNaN() *Array {
	if a.failure() == nil && a.dtype.isWhole() {
		return Full(false, a.shape()...).settled()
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
	if a.failure() == nil && a.dtype.isWhole() {
		return Full(true, a.shape()...).settled()
	}
	return a.Abs().Less(math.Inf(1))
}

// And returns where both a and x are nonzero, like NumPy's logical_and.
func (a *Array) And(x Operand) *Array { return a.logical(kernel.BitAnd, x) }

// Or returns where a or x is nonzero, like NumPy's logical_or.
func (a *Array) Or(x Operand) *Array { return a.logical(kernel.BitOr, x) }

// Not returns where a is zero.
func (a *Array) Not() *Array { return a.Equal(0) }

func (a *Array) logical(f kernel.Function, x Operand) *Array {
	compute := func(a, b *Array) *Array { return combine(f, a.as(Bool), b.as(Bool)) }
	return try(func() *Array {
		abort.On(a.failure())
		b := toArray(x)
		result := compute(a, b)
		if a.maskGuard() == nil && b.maskGuard() == nil {
			return result
		}
		operands := []*Array{a, b}
		for i, v := range operands {
			// The result stands in for data that a guard must not hold, because x op y op y is x op y.
			if v.maskGuard() == nil && (v.formula == nil && v.isLarge() || !v.dtype.isWhole()) {
				operands[i] = result
			}
		}
		again := func(x []*Array) *Array { return compute(x[0], x[1]) }
		return result.guardedBy(newGuard(result, again, len(operands), operands))
	})
}

// Where returns yes where the condition is nonzero, and no elsewhere.
func Where(condition *Array, yes, no Operand) *Array {
	return try(func() *Array {
		abort.On(condition.failure())
		a, b := toArray(yes), toArray(no)
		describe := func() (operation, []*Array) {
			return func(x []*Array) *Array { return chooseGuarded(x[2], x[0], x[1]) }, []*Array{condition}
		}
		if condition.isStepNumber || needPreparing(a, b) {
			return derive(describe, a, b)
		}
		return chooseGuarded(condition, a, b).derived(describe, a, b)
	})
}

func chooseGuarded(condition, a, b *Array) *Array {
	hasFloat64 := a.typing == typed && a.dtype.isWide() || b.typing == typed && b.dtype.isWide()
	chosen := choose(condition, a, b)
	if g := condition.maskGuard(); hasFloat64 && g.mayMisguard() {
		return choose(condition.redecided(g, chosen), a, b)
	}
	return chosen
}

func choose(condition, a, b *Array) *Array {
	holds := condition.as(Bool).tensor()
	chosen := merge(func(t []*lazy.Tensor) *lazy.Tensor { return holds.Select(t[0], t[1]) }, a, b)
	if a.typing == goNumber && b.typing == goNumber {
		return chosen.as(chosen.dtype.widest())
	}
	return chosen
}

// Minimum returns the smaller of a and x, element by element. It is NaN where either is.
func (a *Array) Minimum(x Operand) *Array {
	return a.binary(x, func(a, b *Array) *Array { return extreme(kernel.Least, a, b) })
}

// Maximum returns the larger of a and x, element by element. It is NaN where either is.
func (a *Array) Maximum(x Operand) *Array {
	return a.binary(x, func(a, b *Array) *Array { return extreme(kernel.Most, a, b) })
}

func extreme(f kernel.Function, a, b *Array) *Array {
	a, b = a.pair(b)
	a.requireReal()
	return combine(f, a, b)
}

// Clip limits a to the range from low to high.
func (a *Array) Clip(low, high Operand) *Array {
	return a.then(func() *Array {
		limits := a.dtype.limits()
		if bound := toArray(low); a.dtype.isInteger() && bound.isGoInteger() && bound.bounds.low < limits.low {
			low = int(limits.low)
		}
		if bound := toArray(high); a.dtype.isInteger() && bound.isGoInteger() && bound.bounds.high > limits.high {
			high = a.dtype.largest()
		}
		return a.Maximum(low).Minimum(high)
	})
}
