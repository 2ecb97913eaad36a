package array

import (
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/internal/runner/abort"
)

// An Element is a Go type of which FromSlice can make an array.
type Element interface {
	bool | uint8 | int32 | int64 | int | float32 | float64 | complex64
}

// FromSlice returns an array with a copy of the elements, in row-major order. Without a shape it is a vector. Integers
// must fit in int32, and float64 is rounded to float32.
func FromSlice[T Element](elements []T, shape ...int) *Array {
	return try(func() *Array {
		a := upload(len(elements), func(start, end int) any { return elements[start:end] })
		if _, isInt32 := any(elements).([]int32); isInt32 {
			a = a.from(from32Bits)
		}
		if shape == nil {
			return a
		}
		return a.Reshape(shape...)
	})
}

// transferLen is the number of elements that are converted in the module's memory at a time.
const transferLen = 1 << 16

// upload returns a vector of n elements. It gets them from a function that returns a range as a slice of numbers.
func upload(n int, read func(start, end int) any) *Array {
	var c converter
	dtype, _ := c.convert(read(0, 0))
	width := 1
	if dtype == Complex64 {
		width = 2
	}
	t := graph().Empty(width * n)
	for start := 0; start < n; start += transferLen {
		_, data := c.convert(read(start, min(n, start+transferLen)))
		t.Write(width*start, data)
	}
	switch dtype {
	case Bool:
		return booleans(t)
	case Int32:
		return fromWords(t.AsWords(), c.bounds)
	case Complex64:
		return floats(t).fromPairs()
	}
	return floats(t)
}

// fromPairs returns the complex numbers whose real and imaginary parts alternate in the vector a.
func (a *Array) fromPairs() *Array { return Complex(a.At("0::2"), a.At("1::2")) }

// A converter turns slices of Go numbers into the words of a tensor. It reuses its buffers.
type converter struct {
	floats   []float32
	integers []int32
	bounds   interval // of all integers so far
}

// convert returns the array type for a slice of Go values, and the bytes to upload. These may be in the converter's
// buffers, and are then valid only until the next call.
func (c *converter) convert(slice any) (DType, []byte) {
	c.floats = c.floats[:0]
	switch elements := slice.(type) {
	case []float32:
		return Float32, lazy.Bytes(elements)
	case []float64:
		c.floats = slices.Grow(c.floats, len(elements))[:len(elements)]
		roundAll(c.floats, elements)
		return Float32, lazy.Bytes(c.floats)
	case []complex64:
		for _, z := range elements {
			c.floats = append(c.floats, real(z), imag(z))
		}
		return Complex64, lazy.Bytes(c.floats)
	case []bool:
		for i, holds := range elements {
			c.floats = append(c.floats, 0)
			if holds {
				c.floats[i] = 1
			}
		}
		return Bool, lazy.Bytes(c.floats)
	case []uint8:
		return Int32, c.narrow(elements)
	case []int32:
		return Int32, c.narrow(elements)
	case []int64:
		return Int32, c.narrow(elements)
	case []uint64:
		return Int32, c.narrow(elements)
	case []int:
		return Int32, c.narrow(elements)
	}
	panic(fmt.Sprintf("array: no conversion from %T", slice))
}

// roundAll converts elements to float32. It calls toFloat32, which gives the notice, only for a number out of range,
// because the call costs more than the conversion.
func roundAll(dst []float32, elements []float64) {
	for i, x := range elements {
		dst[i] = float32(x)
		if size := math.Abs(x); size > math.MaxFloat32 || size < math.SmallestNonzeroFloat32 && size != 0 {
			dst[i] = toFloat32(x)
		}
	}
}

// narrow converts integers to int32, and returns their bytes, which are valid until the converter's next use. It
// extends c.bounds to cover them, and aborts if one does not fit.
func (c *converter) narrow[T uint8 | int32 | int64 | uint64 | int](elements []T) []byte {
	words, bounds := slices.Grow(c.integers[:0], len(elements))[:len(elements)], c.bounds
	for i, x := range elements {
		word := int32(x)
		if T(word) != x || word < 0 && x > 0 {
			abort.Errorf("the element %d does not fit in int32; use LoadExact or FromSliceExact, or convert it to a float", x)
		}
		words[i] = word
		bounds = bounds.union(interval{int(word), int(word)})
	}
	c.integers, c.bounds = words, bounds
	return lazy.Bytes(words)
}
