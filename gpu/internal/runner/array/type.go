package array

import (
	"fmt"
	"math"
)

// A Type is an element type, numbered as in ONNX's TensorProto.DataType.
type Type int32

// These are the supported element types.
const (
	Float32  Type = 1
	Uint8    Type = 2
	Int8     Type = 3
	Uint16   Type = 4
	Int16    Type = 5
	Int32    Type = 6
	Int64    Type = 7
	Bool     Type = 9
	Float16  Type = 10
	Float64  Type = 11
	Uint32   Type = 12
	Uint64   Type = 13
	BFloat16 Type = 16
)

// Double is the float64 of PyTorch's graphs. Unlike ONNX's Float64, it keeps all its bits. An Array holds those like
// the elements of an int64 tensor, so code that only moves elements treats it as an integer type.
const Double Type = 64

var types = [...]struct {
	name string
	size int
}{
	Float32: {"float32", 4}, Uint8: {"uint8", 1}, Int8: {"int8", 1}, Uint16: {"uint16", 2}, Int16: {"int16", 2},
	Int32: {"int32", 4}, Int64: {"int64", 8}, 8: {"string", 0}, Bool: {"bool", 1}, Float16: {"float16", 2},
	Float64: {"float64", 8}, Uint32: {"uint32", 4}, Uint64: {"uint64", 8}, 14: {"complex64", 0},
	15: {"complex128", 0}, BFloat16: {"bfloat16", 2}, 21: {"uint4", 0}, 22: {"int4", 0}, Double: {"float64", 8},
}

// String returns the type's name in NumPy.
func (t Type) String() string {
	if t < 0 || int(t) >= len(types) || types[t].name == "" {
		return fmt.Sprintf("type %d", int32(t))
	}
	return types[t].name
}

// Size returns the bytes per element, or zero if the type is not supported.
func (t Type) Size() int {
	if t < 0 || int(t) >= len(types) {
		return 0
	}
	return types[t].size
}

// IsFloat reports whether t is a floating-point type that is computed as float32.
func (t Type) IsFloat() bool { return t == Float32 || t == Float16 || t == Float64 || t == BFloat16 }

// Wrap reduces v to the range of the integer or boolean type t, as a conversion in C does.
func (t Type) Wrap(v int64) int64 {
	switch t {
	case Uint8:
		return int64(uint8(v))
	case Int8:
		return int64(int8(v))
	case Uint16:
		return int64(uint16(v))
	case Int16:
		return int64(int16(v))
	case Int32:
		return int64(int32(v))
	case Uint32:
		return int64(uint32(v))
	case Bool:
		return FromBool(v != 0)
	}
	return v
}

// FromBool returns 1 for true and 0 for false.
func FromBool(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

func fromHalf(h uint16) float32 {
	sign, rest := uint32(h&0x8000)<<16, uint32(h&0x7fff)<<13
	if h&0x7c00 == 0x7c00 {
		return math.Float32frombits(sign | 0x7f800000 | rest)
	}
	// The multiplication corrects the exponent's bias and normalises subnormal numbers.
	return math.Float32frombits(sign|rest) * 0x1p112
}

// toHalf rounds to the nearest binary16 number, with ties to even.
func toHalf(f float32) uint16 {
	bits := math.Float32bits(f)
	sign, rest := uint16(bits>>16&0x8000), bits&0x7fffffff
	switch {
	case f != f:
		return 0x7e00
	case rest >= 0x47800000:
		return sign | 0x7c00
	case rest < 0x38800000: // Adding 0.5 makes the hardware round at the position of a subnormal's last bit.
		return sign | uint16(math.Float32bits(math.Float32frombits(rest)+0.5)-0x3f000000)
	}
	return sign | uint16((rest-112<<23+0xfff+rest>>13&1)>>13)
}

func fromBFloat(h uint16) float32 { return math.Float32frombits(uint32(h) << 16) }

func toBFloat(f float32) uint16 {
	if f != f {
		return 0x7fc0
	}
	bits := math.Float32bits(f)
	return uint16((bits + 0x7fff + bits>>16&1) >> 16)
}
