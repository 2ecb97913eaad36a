package array_test

import (
	"math"
	"math/rand/v2"
	"testing"

	"idlemesh/gpu/array"
)

// Equal values are the worst case, because their rounding errors all have one sign.
func TestAddAtIsAsAccurateAsSum(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, tc := range []struct{ values, bins, hot int }{
		{64, 3, 1}, {65, 1, 1}, {100_003, 2, 2}, {1<<22 + 70, 256, 1}, // These have copies of the table.
		{5000, 4000, 4000}, {300_001, 257, 3}, {20_000, 100_000, 1},
	} {
		bins, values, want := make([]int32, tc.values), make([]float32, tc.values), make([]float64, tc.bins)
		for i := range bins {
			bins[i], values[i] = int32(tc.bins-1-random.IntN(tc.hot)), 20.3
			if i%7 == 0 {
				bins[i], values[i] = random.Int32N(int32(tc.bins)), random.Float32()
			}
			want[bins[i]] += float64(values[i])
		}
		sums := array.Ones(tc.bins).AddAt(array.FromSlice(values), array.FromSlice(bins))
		for bin, got := range must(sums.Float32s()) {
			if math.Abs(float64(got)/(1+want[bin])-1) > 0x1p-18 {
				t.Fatalf("%+v: bin %d has %v, want %v", tc, bin, got, 1+want[bin])
			}
		}
	}
}

func TestAddAtSumsComplexRows(t *testing.T) {
	for _, bins := range []int{2, 300} {
		rows := array.Complex(array.Ones(1000, 2), array.Full(2.0, 1000, 2))
		sums := array.Zeros(bins, 2).AsType(array.Complex64).AddAt(rows, array.Arange(1000).Mod(2))
		if got := must(sums.Imag().Add(sums.Real()).At(1).Float32s()); got[0] != 1500 || got[1] != 1500 {
			t.Errorf("%d bins: got %v", bins, got)
		}
	}
}
