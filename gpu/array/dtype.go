package array

import (
	"fmt"
	"math"

	"idlemesh/gpu/internal/runner/abort"
	host "idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// A DType is the type of an array's elements.
type DType int

// These are the element types. They are promoted as in NumPy, except that Int32 does not widen Float32 or Complex64.
const (
	Bool DType = iota
	Int32
	Float32
	Complex64
	Uint32
	Int64
	Uint64
	Float64
	Int8
	Uint8
	Int16
	Uint16
	Complex128
)

// A kind is a family of types. Each can hold the values of the earlier ones, if it is wide enough.
type kind uint8

const (
	boolKind kind = iota
	unsignedKind
	signedKind
	floatKind
	complexKind
)

var dtypes = [...]struct {
	name string
	kind kind
	// storage and file are the types of one part on the device and in a file.
	storage kernel.DType
	file    host.Type
}{
	Bool:       {"bool", boolKind, kernel.U8, host.Bool},
	Uint8:      {"uint8", unsignedKind, kernel.U8, host.Uint8},
	Uint16:     {"uint16", unsignedKind, kernel.U16, host.Uint16},
	Uint32:     {"uint32", unsignedKind, kernel.U32, host.Uint32},
	Uint64:     {"uint64", unsignedKind, kernel.U64, host.Uint64},
	Int8:       {"int8", signedKind, kernel.I8, host.Int8},
	Int16:      {"int16", signedKind, kernel.I16, host.Int16},
	Int32:      {"int32", signedKind, kernel.I32, host.Int32},
	Int64:      {"int64", signedKind, kernel.I64, host.Int64},
	Float32:    {"float32", floatKind, kernel.F32, host.Float32},
	Float64:    {"float64", floatKind, kernel.F64, host.Float64},
	Complex64:  {"complex64", complexKind, kernel.F32, host.Float32},
	Complex128: {"complex128", complexKind, kernel.F64, host.Float64},
}

func (t DType) isValid() bool { return t >= 0 && int(t) < len(dtypes) }

func (t DType) kind() kind { return dtypes[t].kind }

func (t DType) storage() kernel.DType { return dtypes[t].storage }

// width returns the bytes of one part.
func (t DType) width() int { return t.storage().ElementSize() }

func (t DType) isInteger() bool { return t.kind() == signedKind || t.kind() == unsignedKind }

// isWhole reports whether t holds integers or booleans.
func (t DType) isWhole() bool { return t.kind() <= signedKind }

// String returns the type's name in NumPy.
func (t DType) String() string {
	if !t.isValid() {
		return fmt.Sprintf("DType(%d)", int(t))
	}
	return dtypes[t].name
}

// typeOf returns the type of a kind whose parts have so many bytes.
func typeOf(k kind, width int) DType {
	for t := range DType(len(dtypes)) {
		if t.kind() == k && t.width() == width {
			return t
		}
	}
	panic(fmt.Sprintf("array: kind %d has no type of %d bytes", k, width))
}

// part returns the type of the real and imaginary parts of a complex type, and any other type itself.
func (t DType) part() DType {
	if t.kind() == complexKind {
		return typeOf(floatKind, t.width())
	}
	return t
}

// widest returns the type of 64-bit parts that is of the same kind as t, and Bool for Bool.
func (t DType) widest() DType {
	if t == Bool {
		return t
	}
	return typeOf(t.kind(), 8)
}

// inexact returns the type in which a function such as Sqrt computes on t. NumPy has float16 for the smallest types.
func (t DType) inexact() DType {
	switch {
	case !t.isWhole():
		return t
	case t.width() < 4:
		return Float32
	}
	return Float64
}

// commonType returns the type to which an operation converts operands of two types.
func commonType(t, u DType) DType {
	if t.kind() > u.kind() {
		t, u = u, t
	}
	width := max(t.width(), u.width())
	switch {
	case t == u || t == Bool:
		return u
	case t.kind() == unsignedKind && u.kind() == signedKind && t == Uint64:
		return Float64
	case t.kind() == unsignedKind && u.kind() == signedKind:
		width = max(width, 2*t.width())
	case t == Uint32 && !u.isWhole():
		width = 8
	}
	return typeOf(u.kind(), width)
}

// limits returns the range of an integer type or of Bool. For 64 bits, the upper end is one too large.
func (t DType) limits() interval {
	bits := 8 * t.width()
	switch t.kind() {
	case boolKind:
		return interval{0, 1}
	case unsignedKind:
		return interval{0, 2*float64(uint64(1)<<(bits-1)) - 1}
	case signedKind:
		return interval{-float64(uint64(1) << (bits - 1)), float64(uint64(1)<<(bits-1)) - 1}
	}
	return interval{math.Inf(-1), math.Inf(1)}
}

func (a *Array) requireReal() {
	if !a.isReal() {
		abort.Errorf("the array is complex; take its Real, Imag or Abs first")
	}
}

// refuseBooleans aborts for arithmetic that NumPy does not have for booleans.
func (a *Array) refuseBooleans() {
	if a.dtype == Bool {
		abort.Errorf("booleans have no such arithmetic; use Not or NotEqual for logic, or convert with AsType")
	}
}
