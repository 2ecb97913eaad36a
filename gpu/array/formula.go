package array

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"idlemesh/gpu/internal/runner/abort"
)

// An operation on untyped floats computes in float32, although the program has not named that type. Such a result is
// rounded. It keeps its formula, from which it is computed again in float64 if it meets that type.
//
// A formula must not hold a large array, which would then be neither fused nor freed. Large results of constructors
// and of exact operations on them therefore have formulas too.

const (
	// maxDepth is the longest chain of operations that a formula holds.
	maxDepth = 1024
	// maxHeld is the number of large arrays without a formula, such as masks from data, that one chain may hold.
	maxHeld = 4
	// An array of up to maxSmallLen elements is not large.
	maxSmallLen = 1 << 12
)

var errRounded = errors.New("the array would become float64, but was computed in float32, which the program has not " +
	"named, and by too many steps to repeat; give the arrays that it starts from AsType(array.Float64), or accept " +
	"the rounding with AsType(array.Float32)")

// An operation computes an array from others. It must not capture an array, because a formula keeps it.
type operation func(operands []*Array) *Array

// A formula computes an array again, and does so in float64 if that is rounded.
type formula struct {
	depth atomic.Int32 // is beyond maxDepth if the operation has been dropped
	held  int

	mu       sync.Mutex
	compute  operation
	operands []*formula
	value    *Array // replaces compute and operands once it is known
}

// lostFormula returns the formula of a rounded array that cannot be computed again.
func lostFormula() *formula {
	f := new(formula)
	f.depth.Store(maxDepth + 1)
	return f
}

func (f *formula) isLost() bool { return f.depth.Load() > maxDepth }

// newFormula returns the formula of an operation, which is lost if it would exceed a limit.
func newFormula(compute operation, operands []*Array) *formula {
	f := &formula{compute: compute, operands: make([]*formula, len(operands))}
	depth, held := int32(0), 0
	for i, a := range operands {
		if a.formula == nil {
			f.operands[i] = &formula{value: a.bare()}
			if a.isLarge() {
				held++
			}
			continue
		}
		f.operands[i] = a.formula
		depth, f.held = max(depth, a.formula.depth.Load()), max(f.held, a.formula.held)
	}
	f.held += held
	if depth >= maxDepth || f.held > maxHeld {
		return lostFormula()
	}
	f.depth.Store(depth + 1)
	return f
}

// evaluate computes the array once. It then drops the operands, so that only the program keeps intermediate results.
func (f *formula) evaluate() *Array {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.isLost() {
		abort.On(errRounded)
	}
	if f.value == nil {
		operands := make([]*Array, len(f.operands))
		for i, operand := range f.operands {
			operands[i] = operand.evaluate()
		}
		value := f.compute(operands)
		abort.On(value.failure())
		f.value, f.compute, f.operands = value.bare(), nil, nil
		f.depth.Store(0)
	}
	return f.value
}

func (a *Array) isLarge() bool { return a.re.Len() > maxSmallLen && !a.re.IsConstant() }

// isNarrow reports whether t has parts of float32, and isWide whether it has parts of float64.
func (t DType) isNarrow() bool { return t.part() == Float32 }
func (t DType) isWide() bool   { return t.part() == Float64 }

// isFloats reports whether a holds real or complex floats, and is no Go number.
func (a *Array) isFloats() bool { return !a.dtype.isWhole() && a.typing != goNumber }

func (a *Array) isRounded() bool { return a.formula != nil && a.typing == typed && a.dtype.isNarrow() }

// isNamed reports whether a holds floats whose type comes from the program or its data.
func (a *Array) isNamed() bool {
	return a.typing == typed && !a.dtype.isWhole() && a.formula == nil && !a.isStepNumber
}

// bare returns a without its formula, and without the mark of a step's number.
func (a *Array) bare() *Array {
	if a.formula == nil && !a.isStepNumber {
		return a
	}
	return a.annotated(nil, false)
}

func (a *Array) annotated(f *formula, isStepNumber bool) *Array {
	b := *a
	b.formula, b.isStepNumber = f, isStepNumber
	return &b
}

// widened returns a with the digits that it has in float64.
func (a *Array) widened() *Array {
	abort.On(a.failure())
	if a.isRounded() {
		return a.formula.evaluate()
	}
	return a.bare()
}

// constructed returns the result of a constructor.
func constructed(construct func() *Array) *Array {
	return try(func() *Array {
		return derive(func([]*Array) *Array { return construct() }, 0)
	})
}

// unary applies an operation to a. Every exported operation that can give floats goes through unary, binary or derive.
func (a *Array) unary(f func(a *Array) *Array) *Array {
	return a.then(func() *Array {
		if needsNoFormula(a) {
			return f(a)
		}
		return derive(func(x []*Array) *Array { return f(x[0]) }, 1, a)
	})
}

// binary applies an operation to a and x, which it does not convert.
func (a *Array) binary(x Operand, f func(a, b *Array) *Array) *Array {
	return a.then(func() *Array {
		b := toArray(x)
		if needsNoFormula(a, b) {
			return f(a, b)
		}
		return derive(func(x []*Array) *Array { return f(x[0], x[1]) }, 2, a, b)
	})
}

// needsNoFormula reports whether derive would only apply its operation, which saves most operations its allocations.
func needsNoFormula(values ...*Array) bool {
	isNamed, isData := false, true
	for _, a := range values {
		if a.formula != nil || a.isStepNumber {
			return false
		}
		isNamed = isNamed || a.isNamed()
		isData = isData && (a.typing == goNumber || a.typing == typed && a.dtype.width() >= wordSize)
	}
	return isNamed || isData
}

// derive applies an operation, and gives its result a formula if it needs one. The first so many operands are values,
// whose types decide that of the result. The others only select.
func derive(compute operation, values int, operands ...*Array) *Array {
	for _, a := range operands {
		abort.On(a.failure())
	}
	result := compute(prepared(values, operands))
	abort.On(result.failure())
	if areStepNumbers(operands) && !result.dtype.isNarrow() {
		return stepNumberOf(result, compute, operands)
	}
	return result.derivedBy(compute, values, operands)
}

// prepared returns the operands of derive as its operation gets them.
func prepared(values int, operands []*Array) []*Array {
	t := typeBesideStepNumbers(operands[:values])
	given := make([]*Array, len(operands))
	for i, a := range operands {
		switch {
		case i < values && t.isWide():
			given[i] = a.widened()
		case i < values && t.isNarrow() && a.isStepNumber && a.dtype.width() > wordSize:
			given[i] = a.bare().as(typeOf(max(a.dtype.kind(), floatKind), wordSize))
		default:
			given[i] = a.bare()
		}
	}
	return given
}

// derivedBy returns the result a of an operation, with a formula if it needs one.
func (a *Array) derivedBy(compute operation, values int, operands []*Array) *Array {
	switch {
	case a.typing == typed && a.dtype.isNarrow():
		if !slices.ContainsFunc(operands[:values], (*Array).isNamed) {
			return a.annotated(newFormula(inFloat64(compute, values), operands), false)
		}
	case a.isLarge() && !a.dtype.isWide() && !slices.ContainsFunc(operands, (*Array).isRounded):
		if f := newFormula(compute, operands); f.held == 0 && !f.isLost() {
			return a.annotated(f, false)
		}
	}
	return a.bare()
}

// inFloat64 returns an operation that gives float64 or complex128, for one that gives a rounded array.
func inFloat64(compute operation, values int) operation {
	return func(operands []*Array) *Array {
		hasFloats := slices.ContainsFunc(operands[:values], (*Array).isFloats)
		for i, a := range operands[:values] {
			if a.isFloats() || !hasFloats && i == 0 { // A function such as Sqrt gives float32 for small integers.
				operands[i] = a.as(typeOf(max(a.dtype.kind(), floatKind), 8))
			}
		}
		result := compute(operands)
		return result.as(result.dtype.widest())
	}
}
