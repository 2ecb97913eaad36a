package cpu

import (
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

// TestPrepackingCannotBeObserved uses a buffer as weights and then in another way, beside a backend that never packs.
func TestPrepackingCannotBeObserved(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(3))
	const m, n, k = 400, 80, 2*blockK + 32
	dst, a, weights := kernel.Operand{Buffer: 1}, kernel.Operand{Buffer: 2}, kernel.Operand{Buffer: 3}
	gemm := kernel.Command{Op: kernel.Gemm, Dst: dst, A: a, B: weights, M: m, N: n, K: k}
	scaled := gemm
	scaled.M, scaled.Flags, scaled.Params[7] = 9, kernel.FlagSiLU, math.Float32bits(2)
	for name, other := range map[string]kernel.Command{
		"the same":      gemm,
		"one row":       {Op: kernel.Gemm, Dst: dst, A: a, B: weights, M: 1, N: n, K: k},
		"another shape": {Op: kernel.Gemm, Dst: dst, A: a, B: weights, M: 2, N: 2 * n, K: k / 2},
		"transposed":    {Op: kernel.Gemm, Flags: kernel.TransB, Dst: dst, A: a, B: weights, M: m, N: n, K: k},
		"as A":          {Op: kernel.Gemm, Dst: dst, A: weights, B: weights, M: 2, N: n, K: k},
		"as a bias":     {Op: kernel.Gemm, Dst: dst, A: a, B: weights, C: weights, M: m, N: n, K: k},
		"overwritten":   {Op: kernel.Copy, Dst: weights, A: a, M: 1, N: 100},
		"with beta":     scaled,
		"written":       {},
	} {
		t.Run(name, func(t *testing.T) {
			packing, plain := New(0), New(0)
			var results [2][]byte
			for i, d := range []*Backend{packing, plain} {
				r := rand.New(rand.NewPCG(1, 2))
				for _, words := range []int{m * n, m * k, k * n} {
					h, _ := d.Alloc(4 * uint64(words))
					d.Write(h, 0, asBytes(bitsOf(numbers(r, words, false))))
				}
				d.layouts[weights.Buffer].rowMajor = d == plain
				for step, cmds := range [][]kernel.Command{{gemm}, {gemm}, {gemm, other}, {gemm}} {
					if cmds[len(cmds)-1].Op == 0 {
						d.Write(weights.Buffer, 70, []byte("seventeen letters"))
					} else if err := d.Launch(nil, cmds); err != nil {
						t.Fatal(err)
					}
					if step == 1 && d == packing && d.layouts[weights.Buffer].packed != d.readsPrepacked() {
						t.Error("the second use did not prepack the weights")
					}
					p := make([]byte, 4*(m*n+k*n)-9)
					d.Read(dst.Buffer, 0, p[:4*m*n])
					d.Read(weights.Buffer, 5, p[4*m*n:])
					results[i] = append(results[i], p...)
				}
			}
			if !slices.Equal(results[0], results[1]) {
				t.Error("the products or the weights differ from those without prepacking")
			}
		})
	}
}

func TestMatrixThatACommandFillsIsPrepackedOnlyByALaterList(t *testing.T) {
	const n = 256
	dst, a, weights := kernel.Operand{Buffer: 1}, kernel.Operand{Buffer: 2}, kernel.Operand{Buffer: 3}
	fill := kernel.Command{Op: kernel.Copy, Dst: weights, A: a, M: n, N: n}
	gemm := kernel.Command{Op: kernel.Gemm, Dst: dst, A: a, B: weights, M: 2, N: n, K: n}
	for _, c := range []struct {
		lists  [][]kernel.Command
		packed bool
	}{
		{[][]kernel.Command{{fill}, {gemm, gemm}}, true},
		{[][]kernel.Command{{fill, gemm, gemm}}, false},
		{[][]kernel.Command{{gemm, gemm}, {fill}}, false},
	} {
		d := New(0)
		for range 3 {
			d.Alloc(4 * n * n)
		}
		for _, list := range c.lists {
			if err := d.Launch(nil, list); err != nil {
				t.Fatal(err)
			}
		}
		if got := d.layouts[weights.Buffer].packed; got != (c.packed && d.readsPrepacked()) {
			t.Errorf("%v: packed is %v", c.lists, got)
		}
	}
}
