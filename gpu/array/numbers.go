package array

import (
	"math"
	"reflect"
	"unsafe"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

// This file converts elements in the module as it reads them, so that reading an array runs no kernel.

type goReal interface {
	int8 | uint8 | int16 | uint16 | int32 | uint32 | int64 | uint64 | float32 | float64
}

func dtypeOf[T any]() DType { return dtypeOfGo(reflect.TypeFor[T]()) }

// dtypeOfGo returns the type of the arrays that hold a Go number or bool.
func dtypeOfGo(t reflect.Type) DType {
	size := int(t.Size())
	switch {
	case t.Kind() == reflect.Bool:
		return Bool
	case t.Kind() <= reflect.Int64:
		return typeOf(signedKind, size)
	case t.Kind() <= reflect.Uintptr:
		return typeOf(unsignedKind, size)
	case t.Kind() <= reflect.Float64:
		return typeOf(floatKind, size)
	default:
		return typeOf(complexKind, size/2)
	}
}

// reinterpret returns the memory of a slice as one of another type. Every supported platform is little-endian, as
// devices and files are.
func reinterpret[To, From any](slice []From) []To {
	n := uintptr(len(slice)) * unsafe.Sizeof(*new(From)) / unsafe.Sizeof(*new(To))
	return unsafe.Slice((*To)(unsafe.Pointer(unsafe.SliceData(slice))), n)
}

// alignedBytes returns memory that is aligned for every type.
func alignedBytes(n int) []byte { return reinterpret[byte](make([]uint64, n/8+1))[:n] }

// convertElements converts the bytes of elements that the device holds in some type.
func convertElements[To goReal](from kernel.DType, data []byte) []To {
	switch from {
	case kernel.I8:
		return convertAll[To](reinterpret[int8](data))
	case kernel.U8:
		return convertAll[To](data)
	case kernel.I16:
		return convertAll[To](reinterpret[int16](data))
	case kernel.U16:
		return convertAll[To](reinterpret[uint16](data))
	case kernel.I32:
		return convertAll[To](reinterpret[int32](data))
	case kernel.U32:
		return convertAll[To](reinterpret[uint32](data))
	case kernel.I64:
		return convertAll[To](reinterpret[int64](data))
	case kernel.U64:
		return convertAll[To](reinterpret[uint64](data))
	case kernel.F32:
		return convertAll[To](reinterpret[float32](data))
	}
	return convertAll[To](reinterpret[float64](data))
}

func isFloat[T goReal]() bool { return T(1)/2 != 0 }

// convertAll converts a slice of numbers to another type. A float that becomes an integer saturates, whereas an integer
// that does not fit aborts.
func convertAll[To, From goReal](elements []From) []To {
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
func saturate[T goReal](x float64) T {
	var zero, smallest T
	largest := uint64(math.MaxUint64) >> (64 - 8*unsafe.Sizeof(zero))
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
