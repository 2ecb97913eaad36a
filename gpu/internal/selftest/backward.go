package selftest

import (
	"math"

	"idlemesh/gpu/kernel"
)

// LinearBack returns a GemmGGUFBack command.
func LinearBack(t kernel.DType, flags uint16, m, n, k uint32) kernel.Command {
	return kernel.Command{Op: kernel.GemmGGUFBack, Flags: flags, M: m, N: n, K: k, B: kernel.Operand{Type: t}}
}

// backwardCommands returns the part of ExactCommands for the backward kernels that version 6 of the table makes exact.
func backwardCommands() []kernel.Command {
	const square = 1 | 1<<16
	eps, window := math.Float32bits(1e-5), [10]uint32{
		kernel.WindowHeight: 11, kernel.WindowWidth: 13, kernel.WindowOutHeight: 6, kernel.WindowOutWidth: 7,
		kernel.WindowKernel: 3 * square, kernel.WindowStride: 2 * square, kernel.WindowPadding: square,
	}
	all := []kernel.Command{
		{Op: kernel.Conv2DBackData, M: 1, N: 6, K: 4, L: 2, Params: window},
		{Op: kernel.Conv2DBackFilter, M: 10, N: 4, K: 2, L: 2, Params: window},
		{Op: kernel.RMSNormBack, M: 5, N: 1100, B: Present, Params: [10]uint32{kernel.NormEpsilon: eps}},
		{Op: kernel.LayerNormBack, M: 5, N: 1100, B: Present, Params: [10]uint32{kernel.NormEpsilon: eps}},
		{Op: kernel.SoftmaxBack, M: 2, N: 1100}, {Op: kernel.SwiGLUBack, M: 2, N: 150},
		Attention(kernel.AttentionBack, 3, 4, 2, 20, 390),
		LinearBack(kernel.Q80, kernel.Accumulate, 3, 32, 401),
	}
	for f := kernel.Neg; f <= kernel.GELUOf; f++ {
		all = append(all, kernel.Command{Op: kernel.UnaryBack, M: 1, N: 300, Params: unaryParams(f)})
	}
	for _, t := range kernel.WeightTypes() {
		all = append(all, LinearBack(t, 0, 2, uint32(t.Format().Elements), 9))
	}
	return all
}
