package array

import (
	"errors"

	"idlemesh/gpu/internal/runner/abort"
)

// Integers that come from rounded arrays keep what float32 has decided, while the floats may be computed again. Near a
// jump the two can disagree. This file keeps that from giving a wrong result, and guards.go does so for masks.

var errTwoWholeParts = errors.New("floats that were computed in float32, which the program has not named, give both " +
	"integers and a whole part or remainder in float64, and those could disagree; give the arrays that they start " +
	"from AsType(array.Float64), or accept the rounding with AsType(array.Float32)")

// The whole part of a formula's result may have only one of these uses. With both, the positions of an interpolation
// would come from float32, and its weights from float64.
const (
	usedAsIntegers uint32 = iota + 1
	usedInFloat64
)

// use notes a use of the whole part, and reports whether that is its first. It aborts if there has been the other one.
func (f *formula) use(how uint32) (isFirst bool) {
	isFirst = f.usage.CompareAndSwap(0, how)
	if f.usage.Load() != how {
		abort.On(errTwoWholeParts)
	}
	return isFirst
}

// useAsIntegers notes that integers come from f, and so from all that leads to it.
func (f *formula) useAsIntegers() {
	if f.isLost() || !f.use(usedAsIntegers) {
		return
	}
	f.mu.Lock()
	operands := f.operands
	f.mu.Unlock()
	for _, operand := range operands {
		operand.useAsIntegers()
	}
}

// withJumps marks a as the result of an operation such as Floor or Mod, which must be new.
func (a *Array) withJumps() *Array {
	if a.isRounded() && !a.formula.isLost() {
		a.formula.hasJumps = true
	}
	return a
}
