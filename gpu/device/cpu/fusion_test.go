package cpu

import (
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

// checkLaunch runs the valid ones of cmds in one launch and in a launch each, and compares all memory. Buffer 1 has the
// given number of words. It returns the commands that it has run.
func checkLaunch(t *testing.T, r *rand.Rand, words int, cmds []kernel.Command) []kernel.Command {
	t.Helper()
	cmds = slices.DeleteFunc(cmds, func(c kernel.Command) bool {
		_, err := kernel.Check(&c, func(kernel.Buffer) uint64 { return 4 * uint64(words) })
		return err != nil
	})
	together, alone, memory := New(0), New(0), numbers(r, words, r.IntN(4) == 0)
	for _, d := range []*Backend{together, alone} {
		if _, err := d.Alloc(4 * uint64(words)); err != nil {
			t.Fatal(err)
		}
		copy(floats(d.bufs[1]), memory)
	}
	if err := together.Launch(nil, cmds); err != nil {
		t.Fatal(err)
	}
	for i := range cmds {
		if err := alone.Launch(nil, cmds[i:i+1]); err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(together.bufs[1], alone.bufs[1]) {
		t.Fatalf("the results differ for %+v", cmds)
	}
	return cmds
}

func wordAt(i int) kernel.Operand { return kernel.Operand{Buffer: 1, Offset: 4 * uint64(i)} }

func TestPipelinesMatchSequentialExecution(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(3))
	const n = 120 * 150
	r, longest := rand.New(rand.NewPCG(3, 4)), 0
	// Most operands are one of three tensors, and the others overlap two of them.
	operand := func() kernel.Operand { return wordAt(r.IntN(3)*n + pick(r.IntN(8) == 0, n/2, 0)) }
	for range 300 {
		cmds := make([]kernel.Command, 9)
		for i := range cmds {
			row := uint32(pick(r.IntN(4) == 0, 120, 150))
			c := kernel.Command{Dst: operand(), A: operand(), B: operand(), M: n / row, N: row}
			c.Op = []kernel.Op{kernel.Add, kernel.Mul, kernel.Unary, kernel.Binary, kernel.Softmax, kernel.LayerNorm,
				kernel.RMSNorm, kernel.Expression, kernel.Copy, kernel.Random, kernel.Reduce, kernel.RoPE,
				kernel.Cast}[r.IntN(13)]
			switch c.Op {
			case kernel.Add, kernel.Mul:
				c.Flags = uint16(r.IntN(2)) * kernel.ByRow
			case kernel.Unary:
				c.B, c.Params[0] = kernel.Operand{}, kernel.Erf
			case kernel.Binary:
				c.M, c.N, c.K, c.L = 1, 2, n/row/2, row
				strides := [][4]uint32{{}, {0, n / 2, row, 1}, {0, row, 2 * row, 1}, {0, 0, 0, 1}, {0, n, 2 * row, 2}}
				c.Params[0] = kernel.Minus
				copy(c.Params[kernel.BinaryStridesA:], strides[r.IntN(2)][:])
				copy(c.Params[kernel.BinaryStridesB:], strides[r.IntN(len(strides))][:])
			case kernel.Expression: // With a broadcast, two planes have the size of Dst.
				c.M, c.N, c.K, c.L = 1, 2, n/row/2, row
				c.Flags = kernel.Broadcast(1, 1) * uint16(r.IntN(2))
				c.Params = kernel.Load(0, 0).Sub(kernel.Load(1, r.IntN(2))).Params()
			case kernel.RoPE:
				c.N, c.K, c.Flags = 3, row/3, kernel.Halves
			case kernel.Copy:
				c.B, c.Params[r.IntN(2)] = kernel.Operand{}, row+r.Uint32N(2)
			case kernel.Random:
				c.A, c.B, c.Params[kernel.RandomDistribution] = kernel.Operand{}, kernel.Operand{}, kernel.Normal
			case kernel.Reduce:
				c.B, c.K, c.Params[0] = kernel.Operand{}, 1, kernel.ReduceSum
			case kernel.Cast:
				c.B = kernel.Operand{}
				[]*kernel.Operand{&c.A, &c.Dst}[r.IntN(2)].Type = []kernel.DType{kernel.I32, kernel.BF16}[r.IntN(2)]
			case kernel.Softmax:
				c.B = kernel.Operand{}
			case kernel.LayerNorm:
				c.C = operand()
			}
			cmds[i] = c
		}
		for cmds = checkLaunch(t, r, 4*n, cmds); len(cmds) > 0; cmds = cmds[1:] {
			longest = max(longest, findPipeline(new(kernel.Checker), cmds).stages)
		}
	}
	if longest < 4 {
		t.Errorf("the longest pipeline had %d stages, want at least 4", longest)
	}
}

func TestResidualBlocksMatchSequentialExecution(t *testing.T) {
	r, seen := rand.New(rand.NewPCG(5, 6)), map[int]bool{}
	for range 100 {
		conv := randomImages(r)
		if conv.Op != kernel.Conv2D {
			continue
		}
		sizes := words(&conv)
		most := slices.Max(sizes[:])
		conv.Dst, conv.A, conv.B, conv.C = wordAt(0), wordAt(most), wordAt(2*most), wordAt(3*most)
		conv.Flags *= uint16(r.IntN(2) * r.IntN(2))
		usually := func(i int) kernel.Operand { return wordAt(most * pick(r.IntN(6) == 0, r.IntN(5), i)) }
		add := kernel.Command{Op: kernel.Add, Dst: usually(0), A: usually(0), B: usually(4), M: 1, N: uint32(sizes[0])}
		if r.IntN(2) == 0 {
			add.A, add.B = add.B, add.A
		}
		relu := kernel.Command{Op: kernel.Unary, Dst: usually(0), A: usually(0), M: 1, N: add.N - r.Uint32N(5)/4}
		relu.Params[0] = uint32(pick(r.IntN(5) == 0, int(kernel.Abs), int(kernel.Rectify)))
		n, _ := fusable(checkLaunch(t, r, 5*most, []kernel.Command{conv, add, relu}))
		seen[n] = true
	}
	if len(seen) != 3 {
		t.Errorf("fused %v commands, want 0, 1 and 2", seen)
	}
}

// TestEdgeValuesMakeTheSameBits covers what random numbers rarely hit: signed zeros, and exponentials that underflow.
func TestEdgeValuesMakeTheSameBits(t *testing.T) {
	row := []float32{0, float32(math.Copysign(0, -1)), float32(math.Inf(-1)), -math.MaxFloat32, -0x1p-149, -104, -1}
	for x := float32(-105); x < -85; x += 0.01 {
		row = append(row, x, -sqrt(-x))
	}
	for _, c := range []kernel.Command{
		{Op: kernel.Softmax}, {Op: kernel.Unary, Params: [10]uint32{kernel.Erf}},
		{Op: kernel.Unary, Params: [10]uint32{kernel.Rectify}},
	} {
		c.M, c.N = 1, uint32(len(row))
		if in := [4][]float32{row, row, row}; !slices.Equal(compute(t, c, in, avx2), compute(t, c, in, plainGo)) {
			t.Errorf("%+v differs from plain Go", c)
		}
	}
}

// TestEveryUnfoldingMakesTheSameBits covers long lines with each stride, and a window too large for 32-bit offsets.
func TestEveryUnfoldingMakesTheSameBits(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	for _, w := range []struct{ stride, dilation uint32 }{{1, 1}, {2, 1}, {3, 2}, {1, 30000}} {
		const both = 1<<16 + 1
		c := kernel.Command{Op: kernel.Conv2D, M: 1, N: 7, K: 50, Params: [10]uint32{
			5, 100, 4/w.stride + 1, 99/w.stride + 1, 3 * both, w.stride * both, w.dilation * both, w.dilation * both,
		}}
		var in [4][]float32
		for i, n := range words(&c) {
			in[i] = numbers(r, n, false)
		}
		want := compute(t, c, in, plainGo)
		if !slices.Equal(compute(t, c, in, avx2), want) || !slices.Equal(compute(t, c, in, avx512), want) {
			t.Errorf("%+v differs from plain Go", w)
		}
	}
}

// TestMaxPoolingOfLongRowsMakesTheSameBits covers the kernel for a stride of 2, which needs eight whole windows.
func TestMaxPoolingOfLongRowsMakesTheSameBits(t *testing.T) {
	r := rand.New(rand.NewPCG(9, 10))
	for range 50 {
		const both = 1<<16 + 1
		size, dilation, wide := 2+r.Uint32N(2), 1+r.Uint32N(2), 16+r.Uint32N(40)
		pad := r.Uint32N(size)
		c := kernel.Command{Op: kernel.Pool2D, M: 3, Params: [10]uint32{
			7, wide, 3, (wide + pad + 1) / 2, size * both, 2 * both, pad * both, dilation * both, kernel.ReduceMax,
		}}
		var in [4][]float32
		for i, n := range words(&c) {
			in[i] = numbers(r, n, true)
		}
		if !slices.Equal(compute(t, c, in, avx2), compute(t, c, in, plainGo)) {
			t.Fatalf("%+v differs from plain Go", c)
		}
	}
}
