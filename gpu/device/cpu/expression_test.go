package cpu

import (
	"fmt"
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
		want := compute(t, c, in, plainGo)
		if !slices.Equal(compute(t, c, in, avx2), want) || !slices.Equal(compute(t, c, in, avx512), want) {
			t.Errorf("program %x has other bits with SIMD", program)
		}
	})
}

// randomProgram returns a program of random instructions that the kernel accepts, and that reads A, B and C.
func randomProgram(r *rand.Rand) kernel.Expr {
	for {
		var code []byte
		for depth, length := 0, 4+r.IntN(kernel.MaxProgram); depth != 1 || len(code) < length; {
			switch kind := r.IntN(12); {
			case kind < 3 && depth < kernel.MaxStack:
				code, depth = append(code, kernel.Load(r.IntN(3), r.IntN(2))...), depth+1
			case kind == 3 && depth < kernel.MaxStack:
				code, depth = append(code, kernel.Constant(float32(r.IntN(5)-2)/2)...), depth+1
			case kind == 4 && depth > 0 && depth < kernel.MaxStack:
				code, depth = append(code, kernel.OpDup), depth+1
			case kind == 5 && depth > 2:
				code, depth = append(code, kernel.OpSelect), depth-2
			case kind == 6 && depth > 0:
				code = append(code, kernel.OpUnary+1+byte(r.IntN(int(kernel.Sign))))
			case kind > 6 && depth > 1:
				code, depth = append(code, kernel.OpBinary+1+byte(r.IntN(int(kernel.LessOrEqual)))), depth-1
			}
		}
		c := kernel.Command{Op: kernel.Expression, M: 1, N: 1, K: 1, L: 1, Params: kernel.Expr(code).Params()}
		if sizes, _ := c.Layout(); !slices.Contains(sizes[:], 0) {
			return kernel.Expr(code)
		}
	}
}

func TestRandomExpressionsHaveTheSameBitsWithSIMD(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 1500 {
		program := randomProgram(r)
		c := kernel.Command{Op: kernel.Expression, Flags: uint16(r.IntN(1<<12) & r.IntN(1<<12)), M: 1, N: 2, K: 2,
			L: uint32(1 + r.IntN(1<<r.IntN(12))), Params: program.Params(), C: kernel.Operand{Buffer: 1}}
		sizes, _ := c.Layout()
		var in [4][]float32
		for i, size := range sizes {
			in[i] = numbers(r, int(size/4), true)
			for j := 0; j < len(in[i]); j += 1 + r.IntN(5) { // Equal operands tell the comparisons apart.
				in[i][j] = float32(r.IntN(3)) * float32(1-2*r.IntN(2))
			}
		}
		want := compute(t, c, in, plainGo)
		for _, set := range []int{avx2, avx512} {
			if !slices.Equal(compute(t, c, in, set), want) {
				t.Fatalf("program %x with flags %#x and L=%d has other bits with set %d", program, c.Flags, c.L, set)
			}
		}
	}
}

func TestCastsOfIntegersHaveTheSameBitsWithSIMD(t *testing.T) {
	a := numbers(rand.New(rand.NewPCG(5, 6)), 4099, true)
	copy(a, []float32{0x1p31, -0x1p31, 0x1p31 - 128, -0x1p31 - 256, 1e30, -0.9, 0.9, float32(math.Inf(-1))})
	for _, types := range [][2]kernel.DType{{kernel.F32, kernel.I32}, {kernel.I32, kernel.F32}} {
		c := kernel.Command{Op: kernel.Cast, M: 1, N: uint32(len(a))}
		c.A.Type, c.Dst.Type = types[0], types[1]
		if in := [4][]float32{a, a}; !slices.Equal(compute(t, c, in, avx2), compute(t, c, in, plainGo)) {
			t.Errorf("the cast from %v has other bits with SIMD", types[0])
		}
	}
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

// BenchmarkExpression runs a program of 11 operations on operands that fit in the L1 cache, in L2, and in neither.
func BenchmarkExpression(b *testing.B) {
	half := kernel.Constant(0.5)
	floor := func(x kernel.Expr) kernel.Expr { return x.Mul(half).Apply(kernel.Floor) }
	sum := floor(kernel.Load(1, 0)).Add(floor(kernel.Load(2, 0)))
	program := kernel.Load(0, 0).Add((sum + floor(kernel.Expr([]byte{kernel.OpDup})).Mul(half)).Sub("").Mul(half))
	for _, set := range []int{avx2, avx512} {
		for _, n := range []int{1 << 11, 1 << 13, 1 << 22} {
			b.Run(fmt.Sprint("set=", set, "/n=", n), func(b *testing.B) {
				d := newBackend(0, featuresUpTo(set))
				defer d.Close()
				c := kernel.Command{Op: kernel.Expression, M: 1, N: 1, K: 1, L: uint32(n), Params: program.Params()}
				for _, o := range []*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C} {
					o.Buffer, _ = d.Alloc(uint64(4 * n))
					_ = d.Zero(o.Buffer)
				}
				b.SetBytes(int64(16 * n))
				for b.Loop() {
					if err := d.Launch(nil, []kernel.Command{c}); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
