package cpu

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

// At the greater depth, each operand takes two passes, and the second pass of B has only a coarse column.
func TestCoarseLinesHaveTheBitsOfFloat32AndChangeNoOtherLine(t *testing.T) {
	const m, n = stagedColumns + 3, stagedColumns + 1
	coarseRows, coarseColumns := []int{0, 17, stagedColumns, m - 1}, []int{70, n - 1}
	for _, k := range []int{100, kernel.MaxRotatedDepth / 2} {
		if k > 100 && !hasSIMD() {
			t.Skip("this takes too long in plain Go")
		}
		in := [4][]float32{make([]float32, m*n), make([]float32, m*k), make([]float32, n*k), make([]float32, n)}
		r := rand.New(rand.NewPCG(1, 2))
		for _, v := range in {
			for i := range v {
				v[i] = (1 + r.Float32()) * float32(1-2*r.IntN(2))
			}
		}
		c := kernel.Command{Op: kernel.GemmHalf, Flags: kernel.TransB | kernel.AddTo, M: m, N: n, K: uint32(k)}
		c.C.Buffer = 1
		want := floats(compute(t, c, in, vnni))
		for _, row := range coarseRows {
			in[1][row*k+5] = 1e4
		}
		for _, column := range coarseColumns {
			in[2][column*k+k-1] = -9999
		}
		got := floats(compute(t, c, in, vnni))

		plain := kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, M: m, N: n, K: uint32(k)}
		for i, sum := range floats(compute(t, plain, in, vnni)) {
			if slices.Contains(coarseRows, i/n) || slices.Contains(coarseColumns, i%n) {
				want[i] = (in[0][i] + in[3][i%n]) + sum
			}
			if got[i] != want[i] {
				t.Fatalf("with %d terms, row %d has %v in column %d, want %v", k, i/n, got[i], i%n, want[i])
			}
		}
	}
}

func TestOnlyAFiniteInputWhoseWeightsAreZeroChangesNothing(t *testing.T) {
	const n, k, masked = 80, 100, 7
	r := rand.New(rand.NewPCG(3, 4))
	in := [4][]float32{make([]float32, n), make([]float32, k), make([]float32, k*n)}
	for _, v := range in {
		for i := range v {
			v[i] = float32(r.NormFloat64())
		}
	}
	clear(in[2][masked*n:][:n])
	for _, op := range []kernel.Op{kernel.GemmHalf, kernel.GemmRotated} {
		c := kernel.Command{Op: op, M: 1, N: n, K: k}
		in[1][masked] = 1
		want := compute(t, c, in, vnni)
		for _, v := range []float64{-9999, math.MaxFloat32, math.Inf(1), math.NaN()} {
			in[1][masked] = float32(v)
			got := compute(t, c, in, vnni)
			hasNumber := slices.ContainsFunc(floats(got), func(x float32) bool { return x == x })
			if isFinite := v-v == 0; isFinite && !slices.Equal(got, want) || !isFinite && hasNumber {
				t.Errorf("%s: %v gives %v", kernel.Find(op).Name, v, floats(got))
			}
		}
	}
}
