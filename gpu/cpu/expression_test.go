package cpu

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// FuzzExpression checks that every accepted program stays within its operands, and has the same bits with SIMD.
func FuzzExpression(f *testing.F) {
	x, y := kernel.Load(0, 0), kernel.Load(2, 3)
	f.Add(string(x.Apply(kernel.Tanh).Select(y, x.Mul(x))), uint16(0x800), uint16(expressionRun+9))
	f.Add(string(kernel.Constant(2).Sub(y).Div(x)), uint16(0xf01), uint16(expressionRun-1))
	f.Fuzz(func(t *testing.T, program string, flags, length uint16) {
		c := kernel.Command{Op: kernel.Expression, Flags: flags, M: 2, N: 1, K: 3, L: uint32(length % 2048),
			Params: kernel.Expr(program).Params()}
		sizes, _ := c.Layout()
		if sizes[0] == 0 {
			return
		}
		var in [4][]float32
		for i, size := range sizes {
			in[i] = numbers(rand.New(rand.NewPCG(1, uint64(i))), int(size/4), true)
		}
		c.C.Buffer = 1
		if !slices.Equal(compute(t, c, in, avx2), compute(t, c, in, plainGo)) {
			t.Errorf("program %x has other bits with SIMD", program)
		}
	})
}

func TestGraphKernelsMakeTheSameBits(t *testing.T) {
	half := math.Float32bits(0.5)
	all := []kernel.Command{
		{Op: kernel.Random, M: 1, N: 9001, Params: [10]uint32{1, 2, math.MaxUint32 - 5, 7, kernel.Uniform}},
		{Op: kernel.SGD, M: 1, N: 9001, C: selftest.Present, Params: [10]uint32{half, half, half}},
		{Op: kernel.LayerNormBack, M: 300, N: 259, B: selftest.Present}, {Op: kernel.SoftmaxBack, M: 3, N: 259},
		{Op: kernel.GemmAffine, M: 67, N: 144, K: 44},
		{Op: kernel.Gemm, Flags: kernel.TransA, M: 531, N: 150, K: 389},
	}
	for _, s := range []selftest.SDPA{
		{Sequences: 2, Tokens: 129, Heads: 3, KVHeads: 1, Dim: 9, Rows: 140, Flags: kernel.Causal, Dropout: 0.1},
		{Sequences: 1, Tokens: 7, Heads: 2, KVHeads: 2, Dim: 32, Rows: 400, Flags: kernel.Masked},
		{Sequences: 3, Tokens: 20, Heads: 1, KVHeads: 1, Dim: 1, Rows: 1},
	} {
		all = append(all, s.Commands()...)
	}
	for f := kernel.ReduceSum; f <= kernel.ReduceSquares; f++ {
		all = append(all, kernel.Command{Op: kernel.Reduce, M: 40, N: 19, K: 1, Params: [10]uint32{f}})
	}
	for _, c := range all {
		for v := selftest.Ordinary; v <= selftest.Special; v++ {
			var results [2][]byte
			for i := range results {
				d := New(0)
				d.simd = d.simd && i == 0
				var err error
				if results[i], err = selftest.NewCase("", v, c).Run(d); err != nil {
					t.Fatal(err)
				}
			}
			if err := selftest.Compare(results[0], results[1], 0); err != nil {
				t.Errorf("%s, values %d: %v", selftest.Describe(c), v, err)
			}
		}
	}
}

func TestReductionOfColumnsHasTheBitsOfEachAlone(t *testing.T) {
	const m, n, k = 2, 35, 267 // The columns fill more than one block.
	a := numbers(rand.New(rand.NewPCG(1, 2)), m*n*k, true)
	for f := kernel.ReduceSum; f <= kernel.ReduceSquares; f++ {
		c := kernel.Command{Op: kernel.Reduce, M: m, N: n, K: k, Params: [10]uint32{f}}
		for i, got := range compute(t, c, [4][]float32{make([]float32, m*k), a}, avx2) {
			if want := math.Float32bits(canon(reduceStrided(f, a[i/k*n*k+i%k:], n, k))); got != want {
				t.Fatalf("function %d, element %d: got %#x, want %#x", f, i, got, want)
			}
		}
	}
}
