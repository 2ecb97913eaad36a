// Package array holds tensors in module memory.
//
// Every floating-point type but Double is computed as float32, and every integer type and bool as int64. An Array is
// immutable once it has been filled. Functions report invalid arguments through package abort.
package array

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
)

// MaxBytes limits one Array, so that a hostile shape gets an error instead of exhausting the module's memory.
const MaxBytes = 1 << 29

// An Array is a dense row-major tensor.
type Array struct {
	Type  Type
	Shape []int
	F     []float32 // the elements if Type is a floating-point type
	I     []int64   // the elements otherwise, or the bits of those of a Double
}

// New returns an array of zeros.
func New(t Type, shape ...int) *Array {
	a, n := &Array{Type: t, Shape: shape}, Count(shape)
	switch {
	case t.Size() == 0:
		abort.Errorf("%v tensors are not supported", t)
	case t.IsFloat() && n <= MaxBytes/4:
		a.F = make([]float32, n)
	case !t.IsFloat() && n <= MaxBytes/8:
		a.I = make([]int64, n)
	default:
		abort.Errorf("a %v tensor of shape %v exceeds %d MiB of module memory", t, shape, MaxBytes>>20)
	}
	return a
}

// Ints returns an int64 vector.
func Ints(v ...int) *Array {
	a := New(Int64, len(v))
	for i, x := range v {
		a.I[i] = int64(x)
	}
	return a
}

// Len returns the number of elements.
func (a *Array) Len() int { return len(a.F) + len(a.I) }

// At returns element i. Integers beyond 2^53 are rounded.
func (a *Array) At(i int) float64 {
	if a.Type.IsFloat() {
		return float64(a.F[i])
	}
	if a.Type == Double {
		return math.Float64frombits(uint64(a.I[i]))
	}
	return float64(a.I[i])
}

// Set converts v to the array's type and stores it as element i.
func (a *Array) Set(i int, v float64) {
	switch {
	case a.Type.IsFloat():
		a.F[i] = float32(v)
	case a.Type == Double:
		a.I[i] = int64(math.Float64bits(v))
	case a.Type == Bool:
		a.I[i] = FromBool(v != 0)
	case v >= math.MaxInt64: // Go leaves the conversion of these values to the platform.
		a.I[i] = a.Type.Wrap(math.MaxInt64)
	case v != v:
		a.I[i] = 0
	default:
		a.I[i] = a.Type.Wrap(int64(max(v, math.MinInt64)))
	}
}

// Copy copies n elements from index from of src, which has the same type, to index to of a.
func (a *Array) Copy(to int, src *Array, from, n int) {
	if a.Type.IsFloat() {
		copy(a.F[to:to+n], src.F[from:from+n])
	} else {
		copy(a.I[to:to+n], src.I[from:from+n])
	}
}

// Clone returns a copy that the caller may modify.
func (a *Array) Clone() *Array { return &Array{a.Type, a.Shape, slices.Clone(a.F), slices.Clone(a.I)} }

// Cast converts the elements to type t. It returns a itself if a has that type.
func (a *Array) Cast(t Type) *Array {
	if a.Type == t {
		return a
	}
	out := New(t, a.Shape...)
	if t == Float32 && !a.Type.IsFloat() && a.Type != Double { // Images and masks take this path in every run.
		elements := out.F[:len(a.I)]
		for i, x := range a.I {
			elements[i] = float32(float64(x))
		}
		return out
	}
	for i := range a.Len() {
		switch {
		case t == Float16:
			out.F[i] = fromHalf(toHalf(float32(a.At(i))))
		case t == BFloat16:
			out.F[i] = fromBFloat(toBFloat(float32(a.At(i))))
		case t.IsFloat() || a.Type.IsFloat() || t == Double || a.Type == Double:
			out.Set(i, a.At(i))
		default:
			out.I[i] = t.Wrap(a.I[i])
		}
	}
	return out
}

// View returns the elements at offset + Σ index·stride as a dense array, which may share memory with a.
func (a *Array) View(shape, strides []int, offset int) *Array {
	n := Count(shape)
	switch {
	case n == 0:
		return New(a.Type, shape...)
	case !IsDense(shape, strides):
	case a.Type.IsFloat():
		return &Array{Type: a.Type, Shape: shape, F: a.F[offset : offset+n]}
	default:
		return &Array{Type: a.Type, Shape: shape, I: a.I[offset : offset+n]}
	}
	out := New(a.Type, shape...)
	dims, merged := Coalesce(shape, strides)
	if a.Type.IsFloat() {
		gather(out.F, a.F[offset:], dims, merged[0])
	} else {
		gather(out.I, a.I[offset:], dims, merged[0])
	}
	return out
}

func gather[T any](dst, src []T, shape, strides []int) {
	switch step := strides[0]; {
	case len(shape) > 1:
		n := len(dst) / shape[0]
		for i := range shape[0] {
			gather(dst[i*n:][:n], src[i*step:], shape[1:], strides[1:])
		}
	case step == 1:
		copy(dst, src)
	default:
		for i := range dst {
			dst[i] = src[i*step]
		}
	}
}
