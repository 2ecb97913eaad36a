package selftest

import (
	"fmt"
	"math"

	"idlemesh/gpu/kernel"
)

// Linear returns a GemmGGUF command with a bias, which adds to Dst.
func Linear(t kernel.DType, flags uint16, m, n, k uint32) kernel.Command {
	return kernel.Command{Op: kernel.GemmGGUF, Flags: flags, M: m, N: n, K: k, B: kernel.Operand{Type: t}, C: Present,
		Params: [10]uint32{kernel.QuantizedGemmBeta: math.Float32bits(1)}}
}

// Grouped returns a GemmGrouped command with four matrices.
func Grouped(t kernel.DType, m, n, k uint32) kernel.Command {
	return kernel.Command{Op: kernel.GemmGrouped, M: m, N: n, K: k, L: 4, B: kernel.Operand{Type: t}}
}

// Attention returns a causal attention command for the last tokens of a KV cache with the given number of rows.
func Attention(op kernel.Op, tokens, heads, kvHeads, dim, rows uint32) kernel.Command {
	c := kernel.Command{Op: op, Flags: kernel.Causal, M: tokens, N: heads, K: dim, L: kvHeads,
		Params: [10]uint32{kernel.AttentionPosition: rows - tokens, kernel.AttentionRows: rows}}
	if op == kernel.AttentionPaged {
		c.Params[kernel.AttentionPages] = 4
	}
	return c
}

// ExactCommands returns small commands for every exact kernel that computes something. Their sums are long enough to
// have several chains, and their sizes fill no tile or vector evenly. Changing them changes the golden vectors.
func ExactCommands() []kernel.Command {
	all := append(matmuls(), rowCommands()...)
	for f := kernel.Neg; f <= kernel.Sign; f++ {
		all = append(all, kernel.Command{Op: kernel.Unary, M: 1, N: 300, Params: unaryParams(f)})
	}
	for f := kernel.Plus; f <= kernel.PReLU; f++ {
		all = append(all, kernel.Command{Op: kernel.Binary, M: 1, N: 1, K: 1, L: 300,
			Params: [10]uint32{kernel.BinaryFunction: f, kernel.BinaryLastStrideA: 1, kernel.BinaryLastStrideB: 1}})
	}
	for f := kernel.ReduceSum; f <= kernel.ReduceSquares; f++ {
		params := [10]uint32{kernel.ReduceFunction: f}
		all = append(all, kernel.Command{Op: kernel.Reduce, M: 2, N: 4200, K: 1, Params: params},
			kernel.Command{Op: kernel.Reduce, M: 2, N: 70, K: 19, Params: params})
	}
	const square = 1 | 1<<16
	window := [10]uint32{
		kernel.WindowHeight: 6, kernel.WindowWidth: 7, kernel.WindowOutHeight: 6, kernel.WindowOutWidth: 7,
		kernel.WindowKernel: 3 * square, kernel.WindowStride: square, kernel.WindowPadding: square,
	}
	for _, filters := range []uint32{3, 17} {
		all = append(all, kernel.Command{Op: kernel.Conv2D, M: 1, N: filters, K: 45, C: Present, Params: window})
	}
	for _, window[kernel.PoolFunction] = range []uint32{kernel.ReduceMean, kernel.ReduceMax, kernel.MeanPadded} {
		all = append(all, kernel.Command{Op: kernel.Pool2D, M: 2, Params: window})
	}
	windowed := Attention(kernel.AttentionPaged, 3, 4, 2, 32, 500)
	windowed.Params[kernel.AttentionWindow], windowed.Params[kernel.AttentionSoftCap] = 401, math.Float32bits(2)
	tiles := [10]uint32{
		kernel.WindowHeight: 6, kernel.WindowWidth: 11, kernel.WindowOutHeight: 6, kernel.WindowOutWidth: 11,
		kernel.WindowKernel: 3 * square, kernel.WindowStride: square, kernel.WindowPadding: square,
		kernel.WinogradFirstTile: 1, kernel.WinogradMatrixStride: 35,
	}
	all = append(all, Attention(kernel.Attention, 3, 3, 1, 20, 390), Attention(kernel.Attention, 5, 6, 2, 64, 401),
		windowed, kernel.Command{Op: kernel.WinogradInput, M: 2, N: 3, L: 11, Params: tiles},
		kernel.Command{Op: kernel.WinogradOutput, M: 2, N: 3, L: 11, C: Present, Params: tiles})
	for _, t := range []kernel.DType{kernel.F16, kernel.Q80} {
		all = append(all, PackedAttention(t, 3, 4, 2, 32, 770), kernel.Command{
			Op: kernel.KVPack, M: 5, K: 64, L: 2, Dst: kernel.Operand{Type: t}, Params: [10]uint32{kernel.KVRow: 3},
		})
	}
	all = append(all, backwardCommands()...)
	all = append(all, kernel.Command{Op: kernel.GroupBy, M: 9, N: 4}, Grouped(kernel.Q4K, 3, 9, 512),
		Grouped(kernel.Q6K, 19, 10, 256))
	all = append(all, graphCommands()...)
	all = append(all, withSinks(Attention(kernel.Attention, 2, 4, 2, 32, 9)),
		withSinks(PackedAttention(kernel.F16, 2, 4, 2, 32, 390)))
	all = append(all, recurrentCommands()...)
	all = append(all, expertCommands()...)
	all = append(all, scaledCommands(kernel.GemmRotated)...)
	all = append(all, scaledCommands(kernel.GemmHalf)...)
	all = append(all, gramMatrix())
	all = append(all, sdpaCommands()...)
	all = append(all, kernel.Command{Op: kernel.RMSNormBackData, M: 2, N: 70, B: Present},
		kernel.Command{Op: kernel.Rotary, M: 2, N: 3, K: 2, L: 70})
	return append(all, arrayCommands()...)
}

func withSinks(c kernel.Command) kernel.Command {
	c.Op, c.Params[kernel.AttentionSinkIndex] = kernel.AttentionSinks, c.M*c.N*c.K
	return c
}

// PackedAttention is like Attention for a KV cache of type t. Its scale keeps the scores of generated keys moderate.
func PackedAttention(t kernel.DType, tokens, heads, kvHeads, dim, rows uint32) kernel.Command {
	c := Attention(kernel.AttentionPacked, tokens, heads, kvHeads, dim, rows)
	c.B.Type, c.Params[kernel.AttentionScale], c.Params[kernel.AttentionPages] = t, math.Float32bits(0x1.3p-16), 4
	if t == kernel.Q80 {
		c.Params[kernel.AttentionScale] = math.Float32bits(0x1.3p-22)
	}
	return c
}

func unaryParams(f kernel.Function) [10]uint32 {
	switch f {
	case kernel.LeakyReLU, kernel.ELU:
		return [10]uint32{kernel.UnaryFunction: f, kernel.UnaryP: math.Float32bits(0.3)}
	case kernel.HardSigmoid, kernel.HardSwish, kernel.Clip:
		return [10]uint32{kernel.UnaryFunction: f, kernel.UnaryP: math.Float32bits(0.3), kernel.UnaryQ: math.Float32bits(0.7)}
	}
	return [10]uint32{kernel.UnaryFunction: f}
}

func matmuls() []kernel.Command {
	all := []kernel.Command{
		{Op: kernel.Gemm, Flags: kernel.FlagGELU, M: 9, N: 17, K: 401, C: Present},
		{Op: kernel.Gemm, Flags: kernel.TransB, M: 1, N: 17, K: 1200},
		{Op: kernel.Gemm, M: 2, N: 35, K: 801, B: kernel.Operand{Type: kernel.BF16}},
		{Op: kernel.GemmQ8, M: 2, N: 35, K: 224}, {Op: kernel.GemmQ4, M: 2, N: 35, K: 224},
		{Op: kernel.GemmI8, M: 2, N: 9, K: 200},
		{Op: kernel.Quantize, M: 2, N: 96, Dst: kernel.Operand{Type: kernel.Q4}}, {Op: kernel.Quantize, M: 2, N: 96},
	}
	for _, t := range kernel.WeightTypes() {
		all = append(all, Linear(t, kernel.Chain|kernel.FlagSiLU, 2, 9, 1280), Linear(t, kernel.Lanes, 2, 9, 512),
			kernel.Command{Op: kernel.GetRows, M: 2, N: 256, K: 5, A: kernel.Operand{Type: t}})
	}
	return all
}

func rowCommands() []kernel.Command {
	eps, rate := math.Float32bits(1e-5), math.Float32bits(0.9)
	return []kernel.Command{
		{Op: kernel.RMSNorm, M: 2, N: 1100, B: Present, Params: [10]uint32{kernel.NormEpsilon: eps}},
		{Op: kernel.LayerNorm, M: 2, N: 1100, B: Present, C: Present, Params: [10]uint32{kernel.NormEpsilon: eps}},
		{Op: kernel.BatchNorm, M: 1, N: 9, K: 7, Params: [10]uint32{kernel.NormEpsilon: eps}},
		{Op: kernel.Softmax, M: 2, N: 1100}, {Op: kernel.LogSoftmax, M: 2, N: 1100},
		{Op: kernel.CrossEntropy, M: 3, N: 300}, {Op: kernel.CrossEntropyBack, M: 3, N: 300},
		{Op: kernel.Add, M: 2, N: 150}, {Op: kernel.Mul, M: 2, N: 150}, {Op: kernel.SwiGLU, M: 2, N: 150},
		{Op: kernel.RoPE, Flags: kernel.Halves, M: 2, N: 3, K: 64, Params: [10]uint32{kernel.RoPEPosition: 70_000}},
		{Op: kernel.ArgMax, M: 2, N: 700}, {Op: kernel.TopK, M: 2, N: 700, K: 9},
		{
			Op: kernel.Sample, M: 8, N: 700,
			Params: [10]uint32{
				kernel.RNGSeed: 1, kernel.RNGSeedHigh: 2, kernel.RNGCounter: 3, kernel.RNGCounterHigh: 4,
				kernel.SampleTemperature: rate, kernel.SampleTopP: rate,
			},
		},
		{
			Op: kernel.Sample, M: 8, N: 700,
			Params: [10]uint32{
				kernel.RNGSeed: 1, kernel.RNGSeedHigh: 2, kernel.RNGCounter: 3, kernel.RNGCounterHigh: 4,
				kernel.SampleTemperature: rate,
			},
		},
		{Op: kernel.Cast, M: 1, N: 300, Dst: kernel.Operand{Type: kernel.BF16}},
		{
			Op: kernel.Random, M: 1, N: 300,
			Params: [10]uint32{
				kernel.RNGSeed: 1, kernel.RNGSeedHigh: 2, kernel.RNGCounter: 3, kernel.RNGCounterHigh: 4,
				kernel.RandomDistribution: kernel.Normal,
			},
		},
		{Op: kernel.GetRowsBack, M: 20, N: 30, K: 4},
		{
			Op: kernel.SGD, M: 1, N: 300, C: Present,
			Params: [10]uint32{kernel.SGDRate: eps, kernel.SGDMomentum: rate, kernel.SGDDecay: eps},
		},
		{
			Op: kernel.AdamW, M: 1, N: 300,
			Params: [10]uint32{
				kernel.AdamWRate: eps, kernel.AdamWBeta1: rate, kernel.AdamWBeta2: rate, kernel.AdamWEpsilon: eps,
				kernel.AdamWDecay: eps, kernel.AdamWCorrection1: rate, kernel.AdamWCorrection2: rate,
			},
		},
		{Op: kernel.ClipNorm, M: 1, N: 300, Params: [10]uint32{kernel.ClipNormLimit: eps}},
	}
}

// Describe names a command by its kernel, the type of its weights and its sizes.
func Describe(c kernel.Command) string {
	name := kernel.Find(c.Op).Name
	format := c.A.Type.Format().Name + c.B.Type.Format().Name
	if c.Op == kernel.KVPack {
		name += "," + c.Dst.Type.Format().Name
	} else if c.Op.IsArray() {
		name += fmt.Sprintf(",types=%d/%d", c.Dst.Type, c.A.Type)
	} else if format != "" {
		name += "," + format
	}
	const first = 0 // The first parameter tells most commands of the same kernel and size apart.
	return fmt.Sprintf("%s,%dx%dx%dx%d,flags=%d,p0=%#x", name, c.M, c.N, c.K, c.L, c.Flags, c.Params[first])
}
