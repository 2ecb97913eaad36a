package array

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
)

// The number of a Scan's step stands for a Go int, and so does what is computed from it and Go numbers alone. Such an
// array does not wrap at 32 bits, and does not widen the floats that it meets.

// areStepNumbers reports whether some operands are step numbers, and all others are Go numbers.
func areStepNumbers(operands []*Array) bool {
	isOther := func(a *Array) bool { return !a.isStepNumber && a.typing != goNumber }
	return !slices.ContainsFunc(operands, isOther) && slices.ContainsFunc(operands, isStepNumber)
}

func isStepNumber(a *Array) bool { return a.isStepNumber }

// stepNumberOf returns the result of an operation on step numbers. It computes that again in 64 bits if it may have
// wrapped.
func stepNumberOf(result *Array, compute operation, operands []*Array) *Array {
	if result.dtype == Int32 && result.bounds == Int32.limits() {
		result = compute(in64Bits(prepared(0, operands)))
		abort.On(result.failure())
	}
	return result.annotated(nil, true)
}

// in64Bits converts those of some operands that are Int32, in place.
func in64Bits(operands []*Array) []*Array {
	for i, a := range operands {
		if a.dtype == Int32 {
			operands[i] = a.as(Int64)
		}
	}
	return operands
}

func isLongGoInteger(a *Array) bool { return a.isGoInteger() && !a.bounds.fitsInt32() }

// typeBesideStepNumbers returns the common type of some values, in which step numbers have no say beside floats.
func typeBesideStepNumbers(values []*Array) DType {
	if slices.ContainsFunc(values, isStepNumber) {
		others := slices.DeleteFunc(slices.Clone(values), isStepNumber)
		if slices.ContainsFunc(others, (*Array).isFloats) {
			return resultType(others...)
		}
	}
	return resultType(values...)
}

// asOrdinary returns a without the mark of a step's number, which ends with its Scan.
func (a *Array) asOrdinary() *Array {
	if a.failure() != nil || !a.isStepNumber {
		return a
	}
	return a.bare()
}
