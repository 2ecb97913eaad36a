package array_test

import (
	"math"
	"strings"
	"testing"

	"idlemesh/gpu/array"
)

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

func TestOperationsKeepNumPysTypes(t *testing.T) {
	large, words, bytes := vector(1<<53+1, -7, 2), vector[uint32](math.MaxUint32, 1), vector[uint8](200, 1)
	times, mask := vector(1, 3, 5, 7).Add(1_700_000_000), vector(true, false)
	checkExamples(t, []example{
		{large.Add(vector(1, 2).Reshape(2, 1)), "int64 [[9007199254740994 -6 3] [9007199254740995 -5 4]]"},
		{large.FloorDiv(2), "int64 [4503599627370496 -4 1]"},
		{large.At("1:").Mul(0.1), "float64 [-0.7000000000000001 0.2]"},
		{large.Sort(0), "int64 [-7 2 9007199254740993]"},
		{large.With(1<<40, vector(-1)).Pad(0, 1, 0), "int64 [0 9007199254740993 -7 1099511627776]"},
		{large.ArgMin(0), "int64 1"},
		{words.Add(1), "uint32 [0 2]"},
		{words.Add(vector[int32](1)), "int64 [4294967296 2]"},
		{words.Sum(), "uint64 4294967296"},
		{bytes.Add(bytes), "uint8 [144 2]"},
		{bytes.Mul(vector[float32](0.5)), "float32 [100 0.5]"},
		{vector(1, 1e-12, -1).CumSum(0).Greater(1), "bool [false true false]"},
		{times.Var(), "float64 5"},
		{times.Greater(1_700_000_003.5), "bool [false false true true]"},
		{vector(1e10, -7.5, -1).Mod(3), "float64 [1 1.5 2]"},
		{vector[float32](1).FloorDiv(0.1), "float32 [9]"},
		{vector[float32](8, 0x1p-100, 0x1p100).Log2(), "float32 [3 -100 100]"},
		{vector(1000, 1e-20, 1e9).Log10(), "float64 [3 -20 9]"},
		{vector[int16](3).Hypot(vector[uint16](4)), "float32 [5]"},
		{vector[uint16](0).Hypot(70000), "float32 [70000]"},
		{vector[float32](1e-45, 0).Log10().Round().Equal(vector[float32](1e-45, 0).Log10()), "bool [false true]"},
		{vector(1, 2).FFT(0), "complex128 [(3+0i) (-1+0i)]"},
		{words.Add(-1), "-1 does not fit in uint32"},
		{large.Pow(-1), "no negative power"},
		{mask.Sub(mask), "booleans have no such arithmetic"},
		{vector(0, 2).OneHot(2), "out of range"},
	})
}

func TestDeparturesFromNumPy(t *testing.T) {
	single, double := vector[float32](1, 1), vector(1.0, 1)
	checkExamples(t, []example{
		{array.Full(0.1, 2), "float32 [0.1 0.1]"},
		{array.Full(0.1, 2).Mul(double), "float64 [0.1 0.1]"},
		{array.Linspace(0, 0.1, 2).AsType(array.Float64), "float64 [0 0.1]"},
		{array.Zeros(3).With(0.1, 0).With(double, "1:"), "float64 [0.1 1 1]"},
		{array.Arange(2).Mul(single), "float32 [0 1]"},
		{array.Arange(100_000).Square().Sum(), "int64 333328333350000"},
		{vector[int32](1, 2).Mul(single), "float32 [1 2]"},
		{single.With(double), "float32 would narrow the values, which need float64"},
		{vector[int32](1).AddAt(vector(1)), "int32 would narrow the values, which need int64"},
		{vector(1).With(0.5, 0), "would narrow"},
	})
}

func TestConversions(t *testing.T) {
	floats := vector(-1e300, -1.9, math.NaN(), 1e-300, 1e300)
	checkExamples(t, []example{
		{floats.AsType(array.Int64), "int64 [-9223372036854775808 -1 0 0 9223372036854775807]"},
		{floats.AsType(array.Int32), "int32 [-2147483648 -1 0 0 2147483647]"},
		{floats.AsType(array.Uint32), "uint32 [0 0 0 0 4294967295]"},
		{floats.AsType(array.Uint64), "uint64 [0 0 0 0 18446744073709551615]"},
		{floats.AsType(array.Bool), "bool [true true true true true]"},
		{vector(2).AsType(array.Complex64), "complex64 [(2+0i)]"},
		{vector(1<<24 + 1).AsType(array.Float64), "float64 [1.6777217e+07]"},
		{vector(-1).AsType(array.Uint64), "uint64 [18446744073709551615]"},
		{vector[uint32](1 << 31).AsType(array.Int32), "int32 [-2147483648]"},
		{array.Full(1i).AsType(array.Float64), "the array is complex"},
	})
}

func TestBitOperations(t *testing.T) {
	x := vector[int32](12, -1, math.MinInt32)
	checkExamples(t, []example{
		{x.BitAnd(10), "int32 [8 10 0]"},
		{x.BitOr(1 << 20), "int32 [1048588 -1 -2146435072]"},
		{x.BitXor(x.Flip(0)), "int32 [-2147483636 0 -2147483636]"},
		{x.BitNot(), "int32 [-13 0 2147483647]"},
		{x.ShiftRight(vector[int32](2, 40, 16)), "int32 [3 -1 -32768]"},
		{x.ShiftLeft(1), "int32 [24 -2 0]"},
		{x.Minimum(0).ShiftLeft(vector[int32](40, 25, 1)), "int32 [0 -33554432 0]"},
		{x.AsType(array.Uint32).ShiftRight(31), "uint32 [0 1 1]"},
		{x.Less(0).BitXor(true), "bool [true false false]"},
		{x.BitAnd(0.5), "need integers or booleans"},
	})
}

func TestBordersAndTopK(t *testing.T) {
	x, box := vector(1, 2, 4), vector(1, 1, 1)
	values, positions := vector(3, math.NaN(), 5, 3).TopK(0, 3)
	checkExamples(t, []example{
		{x.Convolve(box, "edge"), "int64 [4 7 10]"},
		{x.Convolve(box, "reflect"), "int64 [5 7 8]"},
		{x.Convolve(vector(1, 0, 0, 0, 0), "symmetric"), "int64 [4 4 2]"},
		{x.Convolve(box, "wrap"), "int64 [7 7 7]"},
		{values, "float64 [NaN 5 3]"},
		{positions, "int64 [1 2 0]"},
	})
}

func TestRunningSumsKeepTheirOrder(t *testing.T) {
	const n = 100_000
	rng := array.NewRandom(1)
	weights := rng.Uniform(n).Pow(20).Mul(rng.Uniform(n).Less(0.5))
	for _, terms := range []*array.Array{weights, weights.Mul(rng.Normal(n)), weights.AsType(array.Float64).Pow(2)} {
		x, sums := must(terms.Float64s()), must(terms.CumSum(0).Float64s())
		for i := 1; i < n; i++ {
			if x[i] >= 0 && sums[i] < sums[i-1] || x[i] <= 0 && sums[i] > sums[i-1] {
				t.Fatalf("%v: term %d is %v, but the sum goes from %v to %v", terms.DType(), i, x[i], sums[i-1], sums[i])
			}
		}
	}
}
