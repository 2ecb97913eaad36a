package array_test

import (
	"math"
	"strings"
	"testing"

	"idlemesh/gpu/array"
)

func wideVector[T array.ExactElement](elements ...T) *array.Array {
	return array.FromSliceExact(elements)
}

type example struct {
	have *array.Array
	want string // is the type and the elements, or a part of the error
}

func checkExamples(t *testing.T, examples []example) {
	t.Helper()
	for i, e := range examples {
		have := e.have.DType().String() + " " + strings.ReplaceAll(e.have.String(), "\n", "")
		if have != e.want && (e.have.Err() == nil || !strings.Contains(have, e.want)) {
			t.Errorf("example %d is %s, want %s", i, have, e.want)
		}
	}
}

func TestWideOperations(t *testing.T) {
	large, words := wideVector[int64](1<<53+1, -7, 2), wideVector[uint32](math.MaxUint32, 1)
	checkExamples(t, []example{
		{large.Add(vector(1, 2).Reshape(2, 1)), "int64 [[9007199254740994 -6 3] [9007199254740995 -5 4]]"},
		{large.FloorDiv(2), "int64 [4503599627370496 -4 1]"},
		{large.At("1:").Mul(0.1), "float64 [-0.7000000000000001 0.2]"},
		{large.Sort(0), "int64 [-7 2 9007199254740993]"},
		{large.With(1<<40, vector(-1)).Pad(0, 1, 0), "int64 [0 9007199254740993 -7 1099511627776]"},
		{large.ArgMin(0), "int32 1"},
		{vector(4, 5, 6).At(large.At("2:")), "int32 [6]"},
		{words.Add(1), "uint32 [0 2]"},
		{words.Add(vector(1)), "int64 [4294967296 2]"},
		{words.Sum(), "uint64 4294967296"},
		{wideVector(1, 1e-12, -1).CumSum(0).Greater(1), "bool [false true false]"},
		{array.Arange(100_000).Widen(array.Int64).Square().Sum(), "int64 333328333350000"},
		{array.Ones(2, 600).Widen(array.Float64).MatMul(array.Ones(600, 2)), "float64 [[600 600] [600 600]]"},
		{words.Add(-1), "-1 does not fit in uint32"},
		{words.Add(array.Zeros(3)), "Add: shapes [2] and [3] do not broadcast"},
		{wideVector[uint64](1).Add(large), "no integer type holds both int64 and uint64"},
		{large.Pow(-1), "no negative power"},
		{vector(1, 2, 3).With(large), "9007199254740993 does not fit in int32"},
		{large.FFT(0), "takes no array of int64"},
		{large.Mul(1i), "takes no array of int64"},
	})
}

func TestConversionsOfWideTypes(t *testing.T) {
	floats := wideVector(-1e300, -1.9, math.NaN(), 1e-300, 1e300)
	checkExamples(t, []example{
		{floats.AsType(array.Int64), "int64 [-9223372036854775808 -1 0 0 9223372036854775807]"},
		{floats.AsType(array.Int32), "int32 [-2147483648 -1 0 0 2147483647]"},
		{floats.AsType(array.Uint32), "uint32 [0 0 0 0 4294967295]"},
		{floats.AsType(array.Uint64), "uint64 [0 0 0 0 18446744073709551615]"},
		{floats.AsType(array.Bool), "bool [true true true true true]"},
		{wideVector[int64](2).AsType(array.Complex64), "complex64 [(2+0i)]"},
		{vector(1<<24 + 1).Widen(array.Float64), "float64 [1.6777217e+07]"},
		{vector(-1).Widen(array.Uint64), "uint64 [18446744073709551615]"},
		{wideVector[uint32](1 << 31).AsType(array.Int32), "int32 [-2147483648]"},
		{array.Full(1i).Widen(array.Float64), "the array is complex"},
		{vector(1).AsType(array.Int64), "use Widen"},
	})
}

func TestBitOperations(t *testing.T) {
	x := vector[int32](12, -1, math.MinInt32)
	checkExamples(t, []example{
		{x.BitAnd(10), "int32 [8 10 0]"},
		{x.BitOr(1 << 20), "int32 [1048588 -1 -2146435072]"},
		{x.BitXor(x.Flip(0)), "int32 [-2147483636 0 -2147483636]"},
		{x.BitNot(), "int32 [-13 0 2147483647]"},
		{x.ShiftRight(vector(2, 40, 16)), "int32 [3 -1 -32768]"},
		{x.ShiftLeft(1), "int32 [24 -2 0]"},
		{x.Minimum(0).ShiftLeft(vector[int32](40, 25, 1)), "int32 [0 -33554432 0]"},
		{x.Widen(array.Uint32).ShiftRight(31), "uint32 [0 1 1]"},
		{x.Less(0).BitXor(true), "bool [true false false]"},
		{x.BitAnd(0.5), "takes integers or booleans, not float32"},
	})
}
