package array

import (
	"fmt"
	"math"
	"reflect"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
)

// A DType is the type of an array's elements.
type DType int

// These are the element types, in the order of type promotion: an operation converts its operands to the later type.
const (
	Bool DType = iota
	Int32
	Float32
	Complex64
)

// These are the wide types. Own kernels compute with them, so they come only from [Array.Widen], [LoadExact],
// [FromSliceExact] and [Map]. They are promoted as in NumPy.
const (
	Uint32 DType = Complex64 + 1 + iota
	Int64
	Uint64
	Float64
)

func (t DType) isValid() bool { return t >= Bool && t <= Float64 }

func (t DType) isWide() bool { return t > Complex64 && t.isValid() }

func (t DType) isFloat() bool { return t == Float32 || t == Float64 }

func (t DType) isInteger() bool { return t == Int32 || t >= Uint32 && t <= Uint64 }

// isWhole reports whether t holds integers or booleans.
func (t DType) isWhole() bool { return t == Bool || t.isInteger() }

// atLeast returns the type in which an operation computes on t, if the operation needs at least the type least.
// Integers become floats for Float32, and wide integers become Float64.
func (t DType) atLeast(least DType) DType {
	if t.isWide() && least == Float32 {
		return Float64
	}
	return max(t, least)
}

// commonType returns the type to which an operation converts operands of two types.
func commonType(t, u DType) DType {
	t, u = min(t, u), max(t, u)
	switch {
	case u <= Complex64 || t == u || t == Bool:
	case t == Complex64:
		abort.Errorf("a complex operation takes no array of %v; convert that with AsType(array.Float32)", u)
	case t == Float32 || u == Float64:
		return Float64
	case u == Uint64 && t != Uint32: // NumPy would round both to float64.
		abort.Errorf("no integer type holds both %v and uint64; convert one with Widen", t)
	case u == Uint32:
		return Int64
	}
	return u
}

// String returns the type's name in NumPy.
func (t DType) String() string {
	if !t.isValid() {
		return fmt.Sprintf("DType(%d)", int(t))
	}
	return [...]string{"bool", "int32", "float32", "complex64", "uint32", "int64", "uint64", "float64"}[t]
}

// An Operand is an *Array, or a Go number or bool, which stands for an array without axes.
type Operand = any

// toArray returns an array operand as it is, and a Go number or bool as a scalar array. It aborts for a failed array,
// for an integer beyond int32, and for any other type.
func toArray(x Operand) *Array {
	if a, ok := x.(*Array); ok {
		abort.On(a.Err())
		return a
	}
	if value, whole, ok := realNumber(x); ok {
		if whole && (value < math.MinInt32 || value > math.MaxInt32) {
			abort.Errorf("%v does not fit in int32; convert it to a float, or the array with Widen", x)
		}
		return constant(value, whole)
	}
	g := graph()
	switch v := reflect.ValueOf(x); {
	case v.Kind() == reflect.Bool && v.Bool():
		return booleans(g.Full(1))
	case v.Kind() == reflect.Bool:
		return booleans(g.Full(0))
	case v.CanComplex():
		return complexes(g.Full(toFloat32(real(v.Complex()))), g.Full(toFloat32(imag(v.Complex()))))
	}
	abort.Errorf("an operand is an *array.Array or a number, not %T; FromSlice converts a slice", x)
	return nil
}

// realNumber returns the value of a Go integer or float, and whether it has an integer type.
func realNumber(x Operand) (value float64, whole, ok bool) {
	switch x := x.(type) { // These common types need no reflection.
	case int:
		return float64(x), true, true
	case float64:
		return x, false, true
	}
	switch v := reflect.ValueOf(x); {
	case v.CanInt():
		return float64(v.Int()), true, true
	case v.CanUint():
		return float64(v.Uint()), true, true
	case v.CanFloat():
		return v.Float(), false, true
	}
	return 0, false, false
}

// pair converts a and an operand to one type, which is at least the given one.
func (a *Array) pair(x Operand, least DType) (left, right *Array) {
	abort.On(a.Err())
	b := a.operand(x, least)
	if a.dtype == b.dtype && a.dtype >= least && a.wide == nil {
		return a, b
	}
	both := promote(least, a, b)
	return both[0], both[1]
}

// operand returns x, the second operand of an operation on a, as an array. It aborts if x is a failed array. A Go
// number takes on the type of a, or the type least that the operation needs, so it need not fit in 32 bits if the
// operation is on floats or a wide array.
func (a *Array) operand(x Operand, least DType) *Array {
	if b, ok := x.(*Array); ok {
		abort.On(b.Err())
		return b
	}
	if value, ok := x.(float64); ok && a.dtype == Float32 {
		return constant(value, false)
	}
	value, whole, isNumber := realNumber(x)
	t := a.dtype.atLeast(least)
	switch {
	case !isNumber || t < Float32:
		return toArray(x)
	case a.wide == nil:
		return constant(value, false)
	case !whole:
		t = Float64
	}
	return wideConstant(t, x, a.wide.run)
}

// promote converts arrays to their common type, which is at least the given one.
func promote(least DType, arrays ...*Array) []*Array {
	var run runner
	common := Bool
	if least == Float32 { // Integers without a common integer type can still meet as floats.
		common = least
	}
	for _, a := range arrays {
		abort.On(a.Err())
		common = commonType(common, a.dtype)
		if a.wide != nil {
			run = a.wide.run
		}
	}
	common = max(common, least)
	if !slices.ContainsFunc(arrays, func(a *Array) bool { return a.dtype != common }) {
		return arrays
	}
	promoted := make([]*Array, len(arrays))
	for i, a := range arrays {
		promoted[i] = a.convert(common, run)
	}
	return promoted
}

func (a *Array) requireReal() {
	if a.dtype == Complex64 {
		abort.Errorf("the array is complex; take its Real, Imag or Abs first")
	}
}
