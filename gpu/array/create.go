package array

import (
	"slices"

	"idlemesh/gpu/internal/runner/lazy"
)

// The results of Full, Zeros, Ones, Eye, Arange and Linspace are untyped, like Go's constants: they take the width of
// what they meet, and are otherwise float32 or int64. Operations that only move or select elements keep them untyped.
// Other operations on untyped floats give float32, and formula.go says how such a result can still become float64.

// Full returns an untyped array that repeats a value: Full(0, n) has integers, and Full(0.0, n) has floats. Without a
// shape, it makes an array of a number, as in Full(1).Div(x).
func Full(value Operand, shape ...int) *Array {
	return try(func() *Array { return toArray(value).BroadcastTo(shape...) })
}

// Zeros returns untyped floats that are zero.
func Zeros(shape ...int) *Array { return Full(0.0, shape...) }

// Ones returns untyped floats that are one.
func Ones(shape ...int) *Array { return Full(1.0, shape...) }

// Eye returns the identity matrix with n rows, as untyped floats.
func Eye(n int) *Array { return Arange(n).OneHot(n) }

// Arange returns the untyped integers from 0 to n-1.
func Arange(n int) *Array {
	return constructed(func() *Array {
		n := count([]int{max(n, 0)})
		return &Array{dtype: Int64, typing: untyped, bounds: between(0, max(n-1, 0)), re: graph().Arange(n)}
	})
}

// Linspace returns n evenly spaced untyped floats, of which the first is start and the last is end.
func Linspace(start, end float64, n int) *Array {
	return constructed(func() *Array {
		step, positions := (end-start)/float64(max(n-1, 1)), Arange(count([]int{n}))
		elements := positions.as(Float64).Mul(step).Add(start)
		if n > 1 {
			elements = Where(positions.Equal(n-1), end, elements)
		}
		return &Array{dtype: Float32, typing: untyped, re: elements.tensor()}
	})
}

// An Element is a Go type of which FromSlice can make an array.
type Element interface {
	bool | int8 | uint8 | int16 | uint16 | int32 | uint32 | int64 | uint64 | int | float32 | float64 | complex64 |
		complex128
}

// An ExactElement is a Go type that FromSliceExact takes.
type ExactElement interface {
	uint32 | int64 | uint64 | float64
}

// FromSlice returns an array with a copy of the elements, in row-major order and in their type. Without a shape it is a
// vector.
func FromSlice[T Element](elements []T, shape ...int) *Array {
	return try(func() *Array {
		t, data := dtypeOf[T](), reinterpret[byte](elements)
		a := upload(t, len(elements), func(start, end int) []byte { return data[start:end] })
		if t.isInteger() && len(elements) > 0 && len(elements) <= maxMeasured {
			numbers := convertElements[float64](t.storage(), data)
			a.bounds = interval{slices.Min(numbers), slices.Max(numbers)}.in(t)
		}
		if shape == nil {
			return a
		}
		return a.Reshape(shape...)
	})
}

// maxMeasured is the longest slice of integers whose bounds the module finds. That saves a wait if they are positions.
const maxMeasured = 1 << 12

// FromSliceExact is the same as [FromSlice].
func FromSliceExact[T ExactElement](elements []T, shape ...int) *Array {
	return FromSlice(elements, shape...)
}

// transferSize is the number of bytes that pass through the module's memory at a time.
const transferSize = 1 << 18

// upload returns a vector of n elements. It gets them from a function that returns a range of their bytes.
func upload(t DType, n int, read func(start, end int) []byte) *Array {
	tensor := graph().Empty(t.storage(), n*t.parts())
	for start, size := 0, tensor.Len()*t.width(); start < size; start += transferSize {
		tensor.Write(start/t.width(), read(start, min(size, start+transferSize)))
	}
	return fromElements(t, tensor)
}

// parts returns how many numbers an element has.
func (t DType) parts() int {
	if t.kind() == complexKind {
		return 2
	}
	return 1
}

// fromElements returns the array of a vector that holds its elements as Go and files do.
func fromElements(t DType, tensor *lazy.Tensor) *Array {
	if t.kind() != complexKind {
		return newArray(t, tensor)
	}
	part := func(i int) *lazy.Tensor {
		return tensor.Slice(0, lazy.Stride{Start: i, Count: tensor.Len() / 2, Step: 2})
	}
	return &Array{dtype: t, re: part(0), im: part(1)}
}

// elements undoes fromElements for an array of any shape.
func (a *Array) elements() *lazy.Tensor {
	if a.isReal() {
		return a.tensor()
	}
	column := func(part *lazy.Tensor) *lazy.Tensor { return part.Cast(a.dtype.storage()).Reshape(a.Size(), 1) }
	return lazy.Concat(1, column(a.re), column(a.im))
}

func ceilDiv(a, b int) int { return (a + b - 1) / b }
