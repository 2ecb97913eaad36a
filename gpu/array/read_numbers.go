package array

import (
	"math"
	"unsafe"

	"idlemesh/gpu/internal/runner/abort"
)

// This file converts elements in the module as it reads them, so that reading a wide array runs no kernel.

type number interface{ ExactElement | int32 | float32 }

// readWide returns n elements of a wide array from start on. The array's elements must have the size of T.
func (a *Array) readWide[T ExactElement](start, n int) []T {
	elements := make([]T, n)
	a.wide.words.Read(start*a.dtype.wideSize()/wordSize, reinterpret[byte](elements))
	return elements
}

// readAs returns n elements of a real array from start on.
func (a *Array) readAs[T number](start, n int) []T {
	a.requireReal()
	switch a.dtype {
	case Float32:
		return convertAll[T](a.readPart(0, start, n))
	case Uint32:
		return convertAll[T](a.readWide[uint32](start, n))
	case Int64:
		return convertAll[T](a.readWide[int64](start, n))
	case Uint64:
		return convertAll[T](a.readWide[uint64](start, n))
	case Float64:
		return convertAll[T](a.readWide[float64](start, n))
	}
	return convertAll[T](a.readIntegers(start, n))
}

func isFloat[T number]() bool { return T(1)/2 != 0 }

// convertAll converts a slice of numbers to another type. A float that becomes an integer saturates, whereas an integer
// that does not fit aborts.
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

// saturate truncates a float to an integer type, and clamps it to that type's range. Go's own conversion is
// implementation-defined out of range.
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
