package array

import (
	"fmt"
	"math"
	"reflect"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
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

// These types are only stored: they carry the arguments and the results of [Map] without a loss. An array of one can be
// reshaped, read, saved and converted with AsType. Any other operation fails.
const (
	Uint32 DType = Complex64 + 1 + iota
	Int64
	Uint64
	Float64
)

func (t DType) isValid() bool { return t >= Bool && t <= Float64 }

// String returns the type's name in NumPy.
func (t DType) String() string {
	if !t.isValid() {
		return fmt.Sprintf("DType(%d)", int(t))
	}
	return [...]string{"bool", "int32", "float32", "complex64", "uint32", "int64", "uint64", "float64"}[t]
}

// An Operand is an *Array, or a Go number or bool, which stands for an array without axes.
type Operand = any

func toArray(x Operand) *Array {
	if a, ok := x.(*Array); ok {
		a.requireArithmetic()
		return a
	}
	g := graph()
	switch v := reflect.ValueOf(x); {
	case v.Kind() == reflect.Bool && v.Bool():
		return booleans(g.Full(1))
	case v.Kind() == reflect.Bool:
		return booleans(g.Full(0))
	case v.CanComplex():
		return complexes(g.Full(float32(real(v.Complex()))), g.Full(float32(imag(v.Complex()))))
	}
	value, whole, ok := realNumber(x)
	switch {
	case !ok:
		abort.Errorf("an operand is an *array.Array or a number, not %T; FromSlice converts a slice", x)
	case !whole:
		return floats(g.Full(float32(value)))
	case value < math.MinInt32 || value > math.MaxInt32:
		abort.Errorf("%v does not fit in int32; convert it to a float", x)
	}
	return integerConstant(int(value))
}

// realNumber returns the value of a Go integer or float, and whether it has an integer type.
func realNumber(x Operand) (value float64, whole, ok bool) {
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
	both := promote(least, a, toArrayBeside(max(a.dtype, least), x))
	return both[0], both[1]
}

// toArrayBeside is like toArray, except that a Go integer beside floats need not fit in int32.
func toArrayBeside(t DType, x Operand) *Array {
	if value, _, ok := realNumber(x); ok && t >= Float32 {
		return toArray(value)
	}
	return toArray(x)
}

func promote(least DType, arrays ...*Array) []*Array {
	for _, a := range arrays {
		a.requireArithmetic()
		least = max(least, a.dtype)
	}
	promoted := make([]*Array, len(arrays))
	for i, a := range arrays {
		promoted[i] = a.as(least)
	}
	return promoted
}

// AsType converts the elements. A float becomes an integer by truncation; one beyond the range of int32 counts as the
// nearest float32 within it, and NaN becomes zero.
//
// A conversion from or to a type that is only stored runs in the module. It fails if an integer does not fit, and gives
// a float beyond the range the nearest integer.
func (a *Array) AsType(t DType) *Array { return try(func() *Array { return a.asAny(t) }) }

func (a *Array) as(t DType) *Array {
	x := a.tensor()
	switch {
	case !t.isValid():
		abort.Errorf("%v is not a type", t)
	case t.isWide():
		refuseArithmetic(t)
	case t == a.dtype:
		return a
	case t == Bool:
		return a.NotEqual(0)
	case t == Complex64:
		return complexes(a.float(), graph().Full(0, a.shape()...))
	case a.dtype == Bool:
		return &Array{dtype: t, parts: a.parts, bounds: a.bounds}
	case a.hasLimbs():
		return floats(joinLimbs(a.limbs()).With(kernel.Plus, 0))
	case a.dtype == Int32:
		return floats(x.With(kernel.Plus, 0)) // An integer may be stored as -0.
	}
	a.requireReal()
	return truncate(x)
}

// float returns the elements of a real array as float32.
func (a *Array) float() *lazy.Tensor { return a.as(Float32).tensor() }

func (a *Array) requireReal() {
	if a.dtype == Complex64 {
		abort.Errorf("the array is complex; take its Real, Imag or Abs first")
	}
}
