package array

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
)

// Every exported operation that can give floats passes through this file, which gives its result a formula if that
// needs one. The operands whose types decide the result's are its values. Others, such as masks, only select.

// A description returns an operation on some values, and the further operands that it takes. It is called only if
// those are needed, which saves most operations their allocations.
type description func() (compute operation, selectors []*Array)

// constructed returns the result of a constructor.
func constructed(construct func() *Array) *Array {
	return try(func() *Array {
		return construct().derived(func() (operation, []*Array) {
			return func([]*Array) *Array { return construct() }, nil
		})
	})
}

// unary applies an operation to a.
func (a *Array) unary(f func(a *Array) *Array) *Array {
	return a.unaryWith(f, func(a *Array, f func(*Array) *Array) *Array { return f(a) })
}

// unaryWith also passes the operation a parameter, which saves a frequent one the allocation of a closure.
func (a *Array) unaryWith[P any](p P, f func(a *Array, p P) *Array) *Array {
	return try(func() *Array {
		abort.On(a.failure())
		describe := func() (operation, []*Array) { return func(x []*Array) *Array { return f(x[0], p) }, nil }
		if a.isStepNumber {
			return derive(describe, a)
		}
		return f(a, p).derived(describe, a)
	})
}

// binary applies an operation to a and x, which it does not convert.
func (a *Array) binary(x Operand, f func(a, b *Array) *Array) *Array {
	return try(func() *Array {
		abort.On(a.failure())
		b := toArray(x)
		describe := func() (operation, []*Array) { return func(x []*Array) *Array { return f(x[0], x[1]) }, nil }
		if (a.isAnnotated() || b.isAnnotated()) && needPreparing(a, b) {
			return derive(describe, a, b)
		}
		return f(a, b).derived(describe, a, b)
	})
}

// describeIndexed describes an operation on some values and an index, whose arrays become selectors.
func describeIndexed(compute func(values []*Array, index []Index) *Array, index []Index) (operation, []*Array) {
	others := slices.Clone(index)
	var selectors []*Array
	var places []int
	for i, item := range index {
		if a, ok := item.(*Array); ok {
			selectors, places, others[i] = append(selectors, a), append(places, i), nil
		}
	}
	return func(x []*Array) *Array {
		index, values := slices.Clone(others), len(x)-len(places)
		for i, place := range places {
			index[place] = x[values+i]
		}
		return compute(x[:values], index)
	}, selectors
}

// needPreparing reports whether an operation cannot take its values as they are.
func needPreparing(values ...*Array) bool {
	hasRounded, isMixed := false, false
	for _, a := range values {
		if a.isStepNumber {
			return true
		}
		hasRounded = hasRounded || a.isRounded()
		isMixed = isMixed || !a.dtype.isNarrow() && a.typing == typed
	}
	return hasRounded && isMixed && resultType(values...).isWide()
}

// derive applies an operation to values that may need preparing.
func derive(describe description, values ...*Array) *Array {
	compute, selectors := describe()
	operands := slices.Concat(values, selectors)
	for _, a := range operands {
		abort.On(a.failure())
	}
	given := prepared(len(values), operands)
	if areStepNumbers(operands) && slices.ContainsFunc(operands, isLongGoInteger) {
		given = in64Bits(given)
	}
	result := compute(given)
	abort.On(result.failure())
	if areStepNumbers(operands) && !result.dtype.isNarrow() {
		return stepNumberOf(result, compute, operands)
	}
	return result.annotated(nil, false).derived(describe, values...)
}

// prepared returns operands as their operation gets them, of which the first so many are values.
func prepared(values int, operands []*Array) []*Array {
	t := typeBesideStepNumbers(operands[:values])
	given := make([]*Array, len(operands))
	for i, a := range operands {
		switch {
		case i < values && t.isWide() && a.isRounded():
			given[i] = a.formula.evaluateBeside(guardsOf(operands))
		case i >= values && t.isWide() && a.guard != nil:
			given[i] = a
		case i < values && t.isNarrow() && a.isStepNumber && a.dtype.width() > wordSize:
			given[i] = a.bare().as(typeOf(max(a.dtype.kind(), floatKind), wordSize))
		default:
			given[i] = a.bare()
		}
	}
	return given
}

// derived returns the result a of an operation with its formula. It changes a, unless that is one of the values.
func (a *Array) derived(describe description, values ...*Array) *Array {
	abort.On(a.failure())
	var f *formula
	if isRounded := a.typing == typed && a.dtype.isNarrow(); isRounded || !a.dtype.isWide() && a.isLarge() {
		f = formulaOf(describe, values, isRounded)
	} else if a.typing == untyped && a.dtype.isNarrow() && !a.re.IsConstant() && a.hasMoreDigitsThanFloat32() {
		f = &formula{value: a.annotated(nil, false)} // All its uses then meet in one formula; see decisions.go.
	}
	switch {
	case a.formula == f && !a.isStepNumber:
	case slices.Contains(values, a):
		a = a.annotated(f, false)
	default:
		a.formula, a.isStepNumber = f, false
	}
	return a.inheritingGuards(describe, values...)
}

// formulaOf returns the formula of a result that is float32 or large, or nil if it needs none.
func formulaOf(describe description, values []*Array, isRounded bool) *formula {
	var lost *formula
	for _, v := range values {
		if v.isNamed() || !isRounded && (v.isRounded() || v.formula == nil && v.isLarge()) {
			return nil
		}
		if v.formula != nil && v.formula.isLost() {
			lost = v.formula
		}
	}
	if lost != nil {
		return lost
	}
	compute, selectors := describe()
	operands := slices.Clone(values)
	for _, s := range selectors {
		if s.isRounded() { // In float64, it might select other elements.
			s = s.bare()
		}
		operands = append(operands, s)
	}
	if isRounded {
		f := newFormula(compute, operands)
		if !f.isLost() {
			f.isRounded, f.values, f.guards = true, len(values), guardsOf(operands)
		}
		return f
	}
	if f := newFormula(compute, operands); len(f.held) == 0 && !f.isLost() {
		return f
	}
	return nil
}
