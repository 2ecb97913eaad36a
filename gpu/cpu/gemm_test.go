package cpu

import (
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
