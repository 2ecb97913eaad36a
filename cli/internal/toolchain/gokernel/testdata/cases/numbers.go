// Package cases has kernels that the tests also call natively. Each takes two words and returns some.
package cases

import (
	"math"
	"math/bits"
	"math/cmplx"
)

// All lists the kernels that must have the native results.
var All = []any{
	Integers, Divisions, Shifts, Conversions, Floats, Complexes, Bits, ExactMath, Narrowed,
	Loops, Switches, Assignments, Structs, Arrays, Slices, Pointers, Closures, Generics, Strings, Tables, Library,
	BadIndex, BadSlice, BadPointer, BadShift, Unrolled, LargeValues, Constructors,
	GenericMethods, PromotedFields, InferredFunctions, Math32, Math64, Deviates, Grids,
}

// Approximate lists those whose native functions are in assembly on some platforms. They return float64.
var Approximate = []any{Transcendental, Special}

type integer interface {
	~int8 | ~int16 | ~int32 | ~int64 | ~int | ~uint8 | ~uint16 | ~uint32 | ~uint64 | ~uint
}

func flag(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

func arithmetic[T integer](a, b uint64) [12]uint64 {
	x, y := T(a), T(b)
	z := x
	z++
	z -= y
	order := flag(x < y) | flag(x <= y)<<1 | flag(x > y)<<2 | flag(x >= y)<<3 | flag(x == y)<<4 | flag(!(x != y))<<5
	return [...]uint64{
		uint64(x + y), uint64(x - y), uint64(x * y), uint64(x & y), uint64(x | y), uint64(x ^ y), uint64(x &^ y),
		uint64(-x), uint64(^x), uint64(min(x, y, 100)) + uint64(max(x, y)), order, uint64(z),
	}
}

//idlemesh:kernel
func Integers(a, b uint64) (out [10][12]uint64) {
	out[0], out[1], out[2] = arithmetic[int8](a, b), arithmetic[int16](a, b), arithmetic[int32](a, b)
	out[3], out[4], out[5] = arithmetic[int64](a, b), arithmetic[int](a, b), arithmetic[uint8](a, b)
	out[6], out[7] = arithmetic[uint16](a, b), arithmetic[uint32](a, b)
	out[8], out[9] = arithmetic[uint64](a, b), arithmetic[uint](a, b)
	return out
}

func division[T integer](a, b uint64) [8]uint64 {
	x, y := T(a), T(b)
	return [...]uint64{
		uint64(x / y), uint64(x % y), uint64(x / 7), uint64(x % 8), uint64(x / ^T(0)), uint64(x / 64), uint64(x / 1),
		uint64((x & 127) / 4 % 2),
	}
}

//idlemesh:kernel
func Divisions(a, b uint64) [8][8]uint64 {
	return [...][8]uint64{
		division[int8](a, b), division[int16](a, b), division[int32](a, b), division[int64](a, b),
		division[uint8](a, b), division[uint16](a, b), division[uint32](a, b), division[uint64](a, b),
	}
}

func shift[T integer](a, b uint64) [8]uint64 {
	x, far := T(a), 70
	return [...]uint64{
		uint64(x << b), uint64(x >> b), uint64(x << uint8(b)), uint64(x >> uint8(b)),
		uint64(x << 3), uint64(x >> (b & 31)), uint64(x >> far), uint64(x>>1 + x>>1 + 3),
	}
}

//idlemesh:kernel
func Shifts(a, b uint64) [8][8]uint64 {
	return [...][8]uint64{
		shift[int8](a, b), shift[int16](a, b), shift[int32](a, b), shift[int64](a, b),
		shift[uint8](a, b), shift[uint16](a, b), shift[uint32](a, b), shift[uint64](a, b),
	}
}

// canonical hides which NaN a platform computes.
func canonical[T float32 | float64](x T) uint64 {
	if x != x {
		return 1
	}
	return math.Float64bits(float64(x))
}

func conversion[T integer](a uint64) [8]uint64 {
	x := T(a)
	return [...]uint64{
		uint64(int8(x)), uint64(uint16(x)), uint64(int32(x)), uint64(uint32(x)), canonical(float32(x)),
		canonical(float64(x)), uint64(T(float64(x/2) * 1.5)), uint64(T(float32(x/2) * 1.5)),
	}
}

//idlemesh:kernel
func Conversions(a, _ uint64) [8][8]uint64 {
	return [...][8]uint64{
		conversion[int8](a), conversion[int16](a), conversion[int32](a), conversion[int64](a),
		conversion[uint8](a), conversion[uint16](a), conversion[uint32](a), conversion[uint64](a),
	}
}

func floating[T float32 | float64](x, y T) [9]uint64 {
	order := flag(x < y) | flag(!(x <= y))<<1 | flag(x > y)<<2 | flag(!(x >= y))<<3 | flag(x == y)<<4 | flag(x != y)<<5
	return [...]uint64{
		canonical(x + y), canonical(x - y), canonical(x * y), canonical(x / y), canonical(-x),
		canonical(min(x, y)), canonical(max(x, y)), order, canonical(x * 0.1),
	}
}

//idlemesh:kernel
func Floats(a, b uint64) [2][9]uint64 {
	x, y := math.Float64frombits(a), math.Float64frombits(b)
	return [...][9]uint64{floating(x, y), floating(float32(x), math.Float32frombits(uint32(b)))}
}

func parts(z complex128) [2]uint64 { return [...]uint64{canonical(real(z)), canonical(imag(z))} }

//idlemesh:kernel
func Complexes(a, b uint64) [8][2]uint64 {
	x, y := math.Float64frombits(a), math.Float64frombits(b)
	z, w := complex(x, y), complex(y, 2)
	u, v := complex64(z), complex64(w)
	return [...][2]uint64{
		parts(z + w), parts(-z - 1i), parts(z * w), parts(z / w), parts(w / z), parts(complex128(u * v)),
		parts(complex128(u / v)), {flag(z == w), flag(cmplx.IsNaN(cmplx.Conj(z)))},
	}
}

//idlemesh:kernel
func Bits(a, b uint64) [22]uint64 {
	high, low := bits.Mul64(a, b)
	sum, carry := bits.Add64(a, b, 1)
	quotient, rest := bits.Div64(a>>1, b, a|1<<63)
	return [...]uint64{
		high, low, sum, carry, quotient, rest, bits.RotateLeft64(a, int(b)), uint64(bits.RotateLeft32(uint32(a), -7)),
		uint64(bits.RotateLeft8(uint8(a), int(b))), uint64(bits.Len(uint(a))), uint64(bits.Len32(uint32(a))),
		uint64(bits.Len16(uint16(a))), uint64(bits.LeadingZeros64(a)), uint64(bits.LeadingZeros8(uint8(a))),
		uint64(bits.TrailingZeros32(uint32(a))), uint64(bits.TrailingZeros16(uint16(a))), uint64(bits.OnesCount64(a)),
		uint64(bits.OnesCount8(uint8(a))), bits.Reverse64(a), uint64(bits.Reverse16(uint16(a))), bits.ReverseBytes64(a),
		uint64(bits.TrailingZeros(uint(b))),
	}
}

//idlemesh:kernel
func ExactMath(a, b uint64) (out [18]uint64) {
	x, y := math.Float64frombits(a), math.Float64frombits(b)
	fraction, exponent := math.Frexp(x)
	whole, _ := math.Modf(x)
	for i, value := range [...]float64{
		math.Sqrt(x), math.Floor(x), math.Ceil(x), math.Trunc(x), math.Round(x), math.RoundToEven(x), math.Abs(x),
		math.Copysign(x, 1-y*0), math.Mod(x, y), math.Max(x, y), math.FMA(x, y, 3), math.Ldexp(x, int(int16(b))),
		fraction, float64(exponent), whole, math.Nextafter(x, y), math.Pow10(int(int8(b))),
		math.Pow(math.Inf(-1), float64(int8(b))/2),
	} {
		out[i] = canonical(value)
	}
	if y-y != 0 {
		out[7] = 0 // The sign of a computed NaN depends on the platform.
	}
	return out
}

//idlemesh:kernel
func Narrowed(a, _ uint64) [5]uint64 {
	x := math.Float32frombits(uint32(a))
	wide := float64(x)
	x++
	return [...]uint64{
		canonical(float32(math.Sqrt(wide))), canonical(math.Sqrt(wide)), canonical(float32(math.Floor(math.Sqrt(wide)))),
		canonical(float32(math.Sqrt(math.Abs(float64(x))))), canonical(float32(wide)),
	}
}

//idlemesh:kernel
func Transcendental(a, b uint64) [16]float64 {
	x, y := float64(int16(a))/100, float64(int8(b))/16
	return [...]float64{
		math.Sin(x), math.Cos(x * 1e12), math.Tan(x), math.Exp(x), math.Log(x), math.Pow(x, y), math.Atan2(x, y),
		math.Asin(y), math.Tanh(x), math.Cbrt(x), math.Hypot(x, y), math.Log1p(y), math.Expm1(y), math.Log2(x),
		math.Erf(y), imag(cmplx.Exp(complex(y, x))),
	}
}

//idlemesh:kernel
func Special(a, b uint64) [5]float64 {
	x, y := float64(int16(a))/100, float64(int8(b))/128
	logarithm, _ := math.Lgamma(x)
	return [...]float64{math.Gamma(x), logarithm, math.J0(x), math.Erfinv(y), real(cmplx.Sqrt(complex(x, y)))}
}
