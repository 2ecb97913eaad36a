package array

import (
	"math"
	"unsafe"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/internal/runner/abort"
)

const wordSize = 4

// A wide holds the elements of a type that is only stored, as Go and files lay them out.
type wide struct {
	words lazy.Words
	shape []int
}

func wideArray(t DType, words lazy.Words, shape []int) *Array {
	return &Array{dtype: t, wide: &wide{words, shape}}
}

func (t DType) isWide() bool { return t > Complex64 && t.isValid() }

// wideSize returns the bytes of an element.
func (t DType) wideSize() int {
	if t == Uint32 {
		return wordSize
	}
	return 2 * wordSize
}

// requireArithmetic aborts if a has failed, or has a type that is only stored.
func (a *Array) requireArithmetic() {
	abort.On(a.Err())
	if a.wide != nil {
		refuseArithmetic(a.dtype)
	}
}

func refuseArithmetic(t DType) {
	abort.Errorf("an array of %v is only stored; compute with it in a kernel of Map, or convert it with AsType", t)
}

// An ExactElement is a Go type whose DType is only stored.
type ExactElement interface {
	uint32 | int64 | uint64 | float64
}

// FromSliceExact is like FromSlice, except that the array keeps the elements' type, for [Map].
func FromSliceExact[T ExactElement](elements []T, shape ...int) *Array {
	return try(func() *Array {
		var t DType
		switch any(elements).(type) {
		case []uint32:
			t = Uint32
		case []int64:
			t = Int64
		case []uint64:
			t = Uint64
		default:
			t = Float64
		}
		read := func(start, end int) []byte { return reinterpret[byte](elements[start:end]) }
		a := uploadWide(t, []int{len(elements)}, read)
		if shape == nil {
			return a
		}
		return a.Reshape(shape...)
	})
}

// uploadWide is like upload for a function that returns the memory of the elements.
func uploadWide(t DType, shape []int, read func(start, end int) []byte) *Array {
	n, width := count(shape), t.wideSize()/wordSize
	words := graph().Empty(n * width)
	for start := 0; start < n; start += transferLen {
		words.Write(start*width, read(start, min(n, start+transferLen)))
	}
	return wideArray(t, words.AsWords(), shape)
}

type number interface{ ExactElement | int32 | float32 }

// readWide returns n elements from start on, whose size is that of T.
func readWide[T ExactElement](a *Array, start, n int) []T {
	elements := make([]T, n)
	a.wide.words.Read(start*a.dtype.wideSize()/wordSize, reinterpret[byte](elements))
	return elements
}

// readAs returns n elements of a real array from start on.
func readAs[T number](a *Array, start, n int) []T {
	a.requireReal()
	switch a.dtype {
	case Float32:
		return convertAll[T](a.readPart(0, start, n))
	case Uint32:
		return convertAll[T](readWide[uint32](a, start, n))
	case Int64:
		return convertAll[T](readWide[int64](a, start, n))
	case Uint64:
		return convertAll[T](readWide[uint64](a, start, n))
	case Float64:
		return convertAll[T](readWide[float64](a, start, n))
	}
	return convertAll[T](a.readIntegers(start, n))
}

func isFloat[T number]() bool { return T(1)/2 != 0 }

func convertAll[To, From number](elements []From) []To {
	if same, ok := any(elements).([]To); ok {
		return same
	}
	converted := make([]To, len(elements))
	for i, x := range elements {
		y := To(x)
		switch {
		case isFloat[To]():
		case isFloat[From]():
			y = saturate[To](float64(x))
		case From(y) != x || (y < 0) != (x < 0):
			abort.Errorf("the element %v does not fit in %T; use a wider type or a float", x, y)
		}
		converted[i] = y
	}
	return converted
}

// saturate truncates a float to the nearest integer of a type. Go leaves that to the platform.
func saturate[T number](x float64) T {
	var zero, smallest T
	largest := uint64(math.MaxUint64) >> (64 - byteBits*unsafe.Sizeof(zero))
	if zero-1 < 0 {
		largest /= 2
		smallest = -T(largest) - 1
	}
	switch {
	case math.IsNaN(x):
		return 0
	case x >= float64(largest):
		return T(largest)
	case x <= float64(smallest):
		return smallest
	}
	return T(x)
}

// asAny is like as for all types.
func (a *Array) asAny(t DType) *Array {
	shape := a.shape()
	switch {
	case t == a.dtype:
		return a
	case !t.isValid():
		abort.Errorf("%v is not a type", t)
	case t == Uint32:
		return widen[uint32](a, t)
	case t == Int64:
		return widen[int64](a, t)
	case t == Uint64:
		return widen[uint64](a, t)
	case t == Float64:
		return widen[float64](a, t)
	case a.wide == nil:
		return a.as(t)
	}
	return upload(count(shape), func(start, end int) any {
		switch t {
		case Int32:
			return readAs[int32](a, start, end-start)
		case Bool:
			holds := make([]bool, end-start)
			for i, x := range readAs[float64](a, start, end-start) {
				holds[i] = x != 0
			}
			return holds
		}
		return readAs[float32](a, start, end-start)
	}).Reshape(shape...).as(t)
}

func widen[T ExactElement](a *Array, t DType) *Array {
	a.requireReal()
	read := func(start, end int) []byte { return reinterpret[byte](readAs[T](a, start, end-start)) }
	return uploadWide(t, a.shape(), read)
}
