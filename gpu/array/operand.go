package array

import (
	"math"
	"reflect"
	"sync"
	"sync/atomic"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

// An Operand is an *Array, or a Go number or bool. As in NumPy, a number takes the type of the array that it meets if
// that is of its kind or a higher one.
type Operand = any

// A typing says how firmly an array has its type.
type typing uint8

const (
	typed typing = iota
	// An untyped array comes from a constructor such as Zeros. It has all the digits of its elements, and takes the
	// width of what it meets. Until then it counts as Int64, Float32 or Complex64.
	untyped
	// A Go number is untyped too, but must fit in the type of an integer array that it meets.
	goNumber
)

// toArray returns an array operand as it is, and a Go number or bool as an array without axes. It aborts for a failed
// array, and for any other type.
func toArray(x Operand) *Array {
	switch x := x.(type) { // These common types need no reflection.
	case *Array:
		abort.On(x.failure())
		return x
	case int:
		return number(Int64, uint64(x))
	case float64:
		return number(Float32, math.Float64bits(x))
	}
	switch v := reflect.ValueOf(x); {
	case v.CanInt():
		return toArray(int(v.Int()))
	case v.CanUint() && v.Uint() <= math.MaxInt64:
		return toArray(int(v.Uint()))
	case v.CanUint():
		return number(Uint64, v.Uint())
	case v.CanFloat():
		return toArray(v.Float())
	case v.Kind() == reflect.Bool && v.Bool():
		return number(Bool, 1)
	case v.Kind() == reflect.Bool:
		return number(Bool, 0)
	case v.CanComplex():
		re, im := toArray(real(v.Complex())), toArray(imag(v.Complex()))
		return &Array{dtype: Complex64, typing: goNumber, re: re.re, im: im.re}
	}
	abort.Errorf("an operand is an *array.Array or a number, not %T; FromSlice converts a slice", x)
	return nil
}

// A knownNumber is a cached array for a Go number, because a loop uses the same few numbers repeatedly.
type knownNumber struct {
	bits  uint64
	array *Array
}

const numberSlotBits = 8

// knownNumbers is a direct-mapped cache.
var knownNumbers = sync.OnceValue(func() *[1 << numberSlotBits]atomic.Pointer[knownNumber] {
	return new([1 << numberSlotBits]atomic.Pointer[knownNumber])
})

// number returns the array of a Go number, given the bits of an integer or of a float64.
func number(t DType, bits uint64) *Array {
	const goldenRatio = 0x9e3779b97f4a7c15 // as a fraction of 2^64, for Fibonacci hashing
	slot := &knownNumbers()[(bits^bits>>32)*goldenRatio>>(64-numberSlotBits)^uint64(t)]
	if known := slot.Load(); known != nil && known.bits == bits && known.array.dtype == t {
		return known.array
	}
	a := &Array{dtype: t, typing: goNumber}
	switch x := math.Float64frombits(bits); {
	case t == Float32 && float64(float32(x)) == x:
		a.re = graph().Float(kernel.F32, x)
	case t == Float32:
		a.re = graph().Float(kernel.F64, x)
	case t == Uint64:
		a.re, a.bounds = graph().Integer(kernel.U64, int64(bits)), interval{float64(bits), float64(bits)}
	default:
		a.bounds = between(int(bits), int(bits))
		a.re = graph().Integer(t.storageFor(a.bounds), int64(bits))
	}
	slot.Store(&knownNumber{bits, a})
	return a
}

// realNumber returns the value of a Go integer or float.
func realNumber(x Operand) (value float64, ok bool) {
	switch v := reflect.ValueOf(x); {
	case v.CanInt():
		return float64(v.Int()), true
	case v.CanUint():
		return float64(v.Uint()), true
	case v.CanFloat():
		return v.Float(), true
	}
	return 0, false
}

// typeBeside returns the type that a counts as when it meets an array of type t.
func (a *Array) typeBeside(t DType) DType {
	switch {
	case a.typing == typed || a.dtype == Bool:
		return a.dtype
	case a.dtype.isInteger() && (!t.isWhole() || t.isInteger() && a.dtype != Uint64 && t.limits().contains(a.bounds)):
		return t
	case a.typing == goNumber && !a.dtype.isInteger() && t.isWhole():
		return a.dtype.widest()
	}
	return a.dtype
}

// resultType returns the common type of some operands. Those that have their type more firmly decide what the others
// count as, and so do floats for integers.
func resultType(arrays ...*Array) DType {
	if len(arrays) == 2 && arrays[0].dtype == arrays[1].dtype {
		return arrays[0].dtype
	}
	common, isSet := Bool, false
	for level := typed; level <= goNumber; level++ {
		for _, isWhole := range [...]bool{false, true} {
			settled, wasSet := common, isSet
			for _, a := range arrays {
				if a.typing != level || a.dtype.isWhole() != isWhole {
					continue
				}
				t := a.dtype
				if wasSet {
					t = a.typeBeside(settled)
				}
				common, isSet = commonType(common, t), true
			}
		}
	}
	return common
}

func (a *Array) isGoInteger() bool { return a.typing == goNumber && a.dtype.isInteger() }

// requireFit aborts if a is a Go integer that does not fit in the integer type of the array that it meets.
func (a *Array) requireFit(other *Array) {
	isInteger := a.isGoInteger() && other.typing == typed && other.dtype.isInteger()
	if isInteger && a.typeBeside(other.dtype) != other.dtype {
		abort.Errorf("%v does not fit in %v; convert the array with AsType", a, other.dtype)
	}
}

// pair converts two arrays to their common type.
func (a *Array) pair(b *Array) (left, right *Array) {
	if a.dtype == b.dtype {
		return a, b
	}
	b.requireFit(a)
	a.requireFit(b)
	t := resultType(a, b)
	return a.as(t), b.as(t)
}
