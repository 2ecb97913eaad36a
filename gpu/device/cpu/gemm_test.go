package cpu

import (
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

func TestWideMatmulHasTheSameBitsForAnyDivisionIntoTasks(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	r := rand.New(rand.NewPCG(1, 1))
	for range 30 {
		m, n, k := 2+r.IntN(700), 400+r.IntN(800), 1+r.IntN(4)
		c := kernel.Command{Op: kernel.Gemm, M: uint32(m), N: uint32(n), K: uint32(k)}
		c.Flags = []uint16{0, kernel.TransA, kernel.TransB}[r.IntN(3)]
		in := [4][]float32{make([]float32, m*n), numbers(r, m*k, false), numbers(r, k*n, false)}
		threads := 1 + r.IntN(12)
		runtime.GOMAXPROCS(threads)
		if !slices.Equal(compute(t, c, in, avx512), compute(t, c, in, plainGo)) {
			t.Errorf("%d × %d × %d with flags %d differs on %d threads", m, n, k, c.Flags, threads)
		}
	}
}

// The shapes suit multiplyTiled. AVX2 takes another path, which other tests compare with plain Go.
func TestLargeMatmulsHaveTheSameBitsWithAVX512(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	r := rand.New(rand.NewPCG(2, 2))
	pool := [][]float32{numbers(r, 1<<21, false), numbers(r, 1<<21, true)}
	for range 100 {
		c := kernel.Command{Op: kernel.Gemm, Flags: uint16(r.IntN(4)), L: 1 + r.Uint32N(2)}
		c.M = 150 + r.Uint32N(150)
		c.N = 64*(1+r.Uint32N(6)) - r.Uint32N(2)*r.Uint32N(9)
		c.K = []uint32{1 + r.Uint32N(60), 16 + 16*r.Uint32N(50), 1 + r.Uint32N(800)}[r.IntN(3)]
		c.C.Buffer = kernel.Buffer(r.IntN(2))
		c.Params[kernel.GemmAlpha] = math.Float32bits([]float32{1, -0.3}[r.IntN(2)])
		c.Params[kernel.GemmBeta] = math.Float32bits([]float32{0, 1, 0.7}[r.IntN(3)])
		c.Params[kernel.GemmLeadDst] = c.N + r.Uint32N(9)
		var in [4][]float32
		for i, n := range words(&c) {
			in[i] = pool[pick(c.K < 40, 1, 0)][r.IntN(1000):][:n] // A longer sum of special values is always NaN.
		}
		runtime.GOMAXPROCS(1 + r.IntN(5))
		if !slices.Equal(compute(t, c, in, avx512), compute(t, c, in, avx2)) {
			t.Errorf("%+v differs", c)
		}
	}
}

// The shapes suit multiplyFewRows.
func TestMatmulsOfFewRowsHaveTheSameBitsWithAVX512(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	r := rand.New(rand.NewPCG(3, 3))
	pool := [][]float32{numbers(r, 1<<21, false), numbers(r, 1<<21, true)}
	for range 100 {
		c := kernel.Command{Op: kernel.Gemm, L: 1 + r.Uint32N(2)}
		c.Flags = kernel.TransB | []uint16{0, kernel.FlagReLU, kernel.FlagGELU}[r.IntN(3)]
		c.M = 2 + r.Uint32N(24)
		c.N = 16 + 16*r.Uint32N(14)
		c.K = 16 + 16*r.Uint32N([]uint32{2, 60}[r.IntN(2)])
		c.C.Buffer = kernel.Buffer(r.IntN(2))
		c.Params[kernel.GemmAlpha] = math.Float32bits([]float32{1, -0.3}[r.IntN(2)])
		c.Params[kernel.GemmBeta] = math.Float32bits([]float32{0, 1, 0.7}[r.IntN(3)])
		c.Params[kernel.GemmLeadA] = c.K + r.Uint32N(9)
		c.Params[kernel.GemmLeadB] = c.K + r.Uint32N(9)
		c.Params[kernel.GemmLeadDst] = c.N + r.Uint32N(9)
		var in [4][]float32
		for i, n := range words(&c) {
			in[i] = pool[pick(c.K < 40, 1, 0)][r.IntN(1000):][:n]
		}
		runtime.GOMAXPROCS(1 + r.IntN(5))
		if !slices.Equal(compute(t, c, in, avx512), compute(t, c, in, plainGo)) {
			t.Errorf("%+v differs", c)
		}
	}
}
