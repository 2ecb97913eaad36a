package conformance

import (
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// Exact returns cases that require the reference device's bits. The sizes cross the edges of every tile.
func Exact() (all []Case) {
	for _, c := range slices.Concat(selftest.ExactCommands(), tiledCommands(), packedCommands(), backwardCommands(),
		quadCommands(), []kernel.Command{selftest.Attention(kernel.Attention, 66, 1, 1, 16, 70)}) {
		all = append(all, withAllValues(c)...)
	}
	for _, c := range slices.Concat(weightCommands(), largeBackwardCommands(), expertCommands(),
		scaledCommands(kernel.GemmRotated), scaledCommands(kernel.GemmHalf),
		integerCommands(), thinCommands(), wideCommands(), sdpaCommands(), largeQuadCommands()) {
		all = append(all, Compared(selftest.Describe(c), selftest.Ordinary, c))
	}
	all = append(all, Arrays()...)
	layers := []*selftest.Case{layer(1), layer(7)}
	for _, op := range []kernel.Op{kernel.GemmRotated, kernel.GemmHalf} {
		layers = append(layers, scaledLayers(op), scaledResults(op), coarseLines(op))
		layers = append(layers, adaptedLayers(op)...)
	}
	return append(all, lists(append(layers, batchCases()...))...)
}

// weightCommands returns matmuls for the kernels of decode, batched decode and prefill.
func weightCommands() (all []kernel.Command) {
	for _, t := range kernel.WeightTypes() {
		k := uint32(max(t.Format().Elements, 96))
		unaligned := selftest.Linear(t, kernel.Chain, 2, 5, k)
		unaligned.A.Offset, unaligned.B.Offset = 4, 4
		all = append(all, unaligned, selftest.Linear(t, kernel.Lanes, 6, 67, 3*k),
			selftest.Linear(t, kernel.Chain, 3, 35, 13*k), selftest.Linear(t, kernel.Chain, 19, 35, 3*k),
			selftest.Linear(t, kernel.Chain|kernel.FlagGELU, 67, 131, 2*k))
		if t.Format().Group > 0 {
			all = append(all, selftest.Grouped(t, 19, 36, 3*k)) // Blocks of an odd size must fill whole words.
		}
	}
	return all
}

// tiledCommands returns commands of GEMM and attention whose sizes cross the edges of their tiles.
func tiledCommands() (all []kernel.Command) {
	const gemm, attention = kernel.Gemm, kernel.Attention
	for flags := range uint16(4) {
		all = append(all, kernel.Command{Op: gemm, Flags: flags, M: 131, N: 130, K: 35 + 360*uint32(flags&1)})
	}
	all = append(all, kernel.Command{Op: gemm, M: 1, N: 33, K: 3500}, kernel.Command{Op: gemm, M: 9, N: 5, K: 7, L: 3})
	// Each shape has the tokens, heads, KV heads, head size, rows, window and pages.
	for _, s := range [][7]uint32{
		{1, 9, 3, 64, 800}, {35, 4, 1, 128, 70}, {3, 12, 1, 16, 390}, {9, 1, 1, 256, 9},
		{20, 2, 1, 64, 450, 400, 4}, {6, 2, 2, 128, 100, 0, 3},
	} {
		c := selftest.Attention(attention, s[0], s[1], s[2], s[3], s[4])
		c.Params[kernel.AttentionWindow] = s[5]
		c.Params[kernel.AttentionPages] = s[6]
		if s[6] != 0 {
			c.Op = kernel.AttentionPaged
		}
		all = append(all, c)
	}
	return append(all, kernel.Command{
		Op: attention, M: 11, N: 2, K: 64, L: 2,
		Params: [10]uint32{kernel.AttentionRows: 45},
	},
		kernel.Command{
			Op: attention, Flags: kernel.Causal, M: 3, N: 2, K: 64, L: 1,
			Params: [10]uint32{kernel.AttentionPosition: 62, kernel.AttentionRows: 400},
		})
}

// thinCommands returns matmuls with few rows or columns, in every layout. The sums of the last two end within a group
// of four terms, and have more chains than a work-group.
func thinCommands() (all []kernel.Command) {
	batched := kernel.Command{Op: kernel.Gemm, Flags: kernel.TransA | kernel.TransB, M: 8, N: 21, K: 388, L: 2}
	batched.C, batched.Params[kernel.GemmBatchA] = selftest.Present, 8*388
	return []kernel.Command{
		batched, {Op: kernel.Gemm, M: 35, N: 8, K: 772},
		{Op: kernel.Gemm, Flags: kernel.TransA, M: 36, N: 20, K: 391},
		{Op: kernel.Gemm, Flags: kernel.TransB, M: 5, N: 7, K: 6532},
	}
}

// wideCommands returns attention for many tokens. The first has a second chain that only some of them see.
func wideCommands() []kernel.Command {
	return []kernel.Command{
		selftest.Attention(kernel.Attention, 67, 4, 2, 16, 410),
		{Op: kernel.Attention, M: 64, N: 1, K: 80, L: 1, Params: [10]uint32{kernel.AttentionRows: 35}},
	}
}

// integerCommands returns matmuls of 8-bit operands with several tiles in each direction.
func integerCommands() []kernel.Command {
	return []kernel.Command{{Op: kernel.GemmI8, M: 131, N: 130, K: 68}, {Op: kernel.GemmAffine, M: 131, N: 144, K: 68}}
}

// layer returns a list in which a backend can fuse commands or reuse quantized rows, and places where it must not.
func layer(rows uint32) *selftest.Case {
	const width = 256
	c := selftest.NewCase(fmt.Sprint("layer,", rows), selftest.Ordinary)
	norm := c.Add(kernel.Command{
		Op: kernel.RMSNorm, M: rows, N: width,
		Params: [10]uint32{kernel.NormEpsilon: math.Float32bits(1e-5)},
	})
	linear := func(t kernel.DType, in kernel.Operand) kernel.Command {
		cmd := selftest.Linear(t, kernel.Chain, rows, width, width)
		cmd.A = in
		return c.Add(cmd)
	}
	linear(kernel.Q4K, norm.Dst)
	last := linear(kernel.Q6K, norm.Dst)
	linear(kernel.Q80, last.Dst)
	linear(kernel.F16, norm.Dst)
	linear(kernel.Q40, norm.Dst)
	c.Add(kernel.Command{Op: kernel.Add, M: rows, N: width, Dst: norm.Dst, A: norm.Dst})
	linear(kernel.Q40, norm.Dst)
	return c
}

// backwardCommands returns commands whose sums cross the edges of a work-group.
func backwardCommands() []kernel.Command {
	return []kernel.Command{
		{Op: kernel.RMSNormBack, M: 19, N: 7}, {Op: kernel.LayerNormBack, M: 19, N: 7},
		selftest.Attention(kernel.AttentionBack, 2, 2, 1, 300, 3),
		selftest.Attention(kernel.AttentionBack, 18, 2, 1, 16, 21),
		{Op: kernel.AttentionBack, M: 7, N: 4, K: 5, L: 2, Params: [10]uint32{kernel.AttentionRows: 3}},
		{
			Op: kernel.AttentionBack, Flags: kernel.Causal, M: 3, N: 4, K: 5, L: 2,
			Params: [10]uint32{kernel.AttentionPosition: 2, kernel.AttentionRows: 70},
		},
	}
}

// largeBackwardCommands returns commands with several tiles in each direction, and a sum that needs several launches.
func largeBackwardCommands() []kernel.Command {
	const one = 1 | 1<<16
	return []kernel.Command{
		selftest.LinearBack(kernel.Q40, 0, 131, 160, 35), selftest.Attention(kernel.AttentionBack, 70, 4, 2, 16, 150),
		{Op: kernel.AttentionBack, M: 17, N: 1, K: 144, L: 1, Params: [10]uint32{kernel.AttentionRows: 67}},
		{
			Op: kernel.Conv2DBackFilter, M: 3, N: 1, K: 1,
			Params: [10]uint32{
				kernel.WindowHeight: 300, kernel.WindowWidth: 301, kernel.WindowOutHeight: 300, kernel.WindowOutWidth: 301,
				kernel.WindowKernel: one, kernel.WindowStride: one,
			},
		},
	}
}
