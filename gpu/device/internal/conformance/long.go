package conformance

import (
	"math"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// Long returns cases that require the reference device's bits of commands with long loops or wide grids. They are small
// enough for an emulator, so a backend splits them only if a test has lowered its limit on the length of a launch.
func Long() (all []Case) {
	for _, c := range longCommands() {
		all = append(all, withAllValues(c)...)
	}
	return append(all, lists(append(batchCases(), layer(1), layer(19), inPlaceRows()))...)
}

// longRow is the length of a row that needs several slices.
const longRow = 20_011

// longCommands returns commands with long loops or wide grids, which a backend may have to split into several launches.
func longCommands() []kernel.Command {
	const one = 1 | 1<<16
	half, present := math.Float32bits(0.5), selftest.Present
	scaled := [10]uint32{kernel.GemmAlpha: half, kernel.GemmBeta: half}
	all := []kernel.Command{
		{Op: kernel.Gemm, Flags: kernel.FlagReLU, M: 65, N: 65, K: 1000, C: present, Params: scaled},
		{Op: kernel.Gemm, M: 1, N: 33, K: 7000, Params: scaled},
		{Op: kernel.Gemm, Flags: kernel.TransB, M: 1, N: 1, K: 200_000},
		{Op: kernel.Gemm, M: 9, N: 1, K: 300, L: 18},
		{Op: kernel.GemmQ4, M: 2, N: 3, K: 32 * 301, C: present, Params: [10]uint32{kernel.QuantizedGemmBeta: half}},
		selftest.LinearBack(kernel.Q40, kernel.Accumulate, 3, 32, 800),
		selftest.Experts(kernel.Q40, 0, 3, 32, 800),
		{
			Op: kernel.Conv2D, M: 1, N: 2, K: 101, C: present,
			Params: [10]uint32{
				kernel.WindowHeight: 4, kernel.WindowWidth: 5, kernel.WindowOutHeight: 4, kernel.WindowOutWidth: 4,
				kernel.WindowKernel: 3 | 4<<16, kernel.WindowStride: one, kernel.WindowPadding: one,
			},
		},
		{
			Op: kernel.Conv2D, M: 1, N: 16, K: 101,
			Params: [10]uint32{
				kernel.WindowHeight: 4, kernel.WindowWidth: 4, kernel.WindowOutHeight: 2, kernel.WindowOutWidth: 2,
				kernel.WindowKernel: 3 * one, kernel.WindowStride: one,
			},
		},
		{
			Op: kernel.Conv2DBackData, M: 1, N: 31, K: 2,
			Params: [10]uint32{
				kernel.WindowHeight: 7, kernel.WindowWidth: 7, kernel.WindowOutHeight: 3, kernel.WindowOutWidth: 5,
				kernel.WindowKernel: 5 * one, kernel.WindowStride: 2 | 1<<16, kernel.WindowPadding: one,
			},
		},
		{
			Op: kernel.Col2im, M: 1, K: 1,
			Params: [10]uint32{
				kernel.WindowHeight: 3, kernel.WindowWidth: 3, kernel.WindowOutHeight: 19, kernel.WindowOutWidth: 19,
				kernel.WindowKernel: 17 * one, kernel.WindowStride: one, kernel.WindowPadding: 16 * one,
			},
		},
		{Op: kernel.GetRowsBack, M: 300, N: 70, K: 5},
		{Op: kernel.Add, M: 3, N: 50_001},
		{Op: kernel.Softmax, M: 70, N: 300},
		{Op: kernel.Sample, M: 2, N: 700, Params: [10]uint32{kernel.SampleTemperature: half}},
		{
			Op: kernel.Sample, M: 2, N: 700, K: 500,
			Params: [10]uint32{kernel.SampleTemperature: math.Float32bits(float32(math.Inf(1))), kernel.SampleTopP: half},
		},
		selftest.Attention(kernel.Attention, 1, 2, 1, 130, 900),
		selftest.Attention(kernel.Attention, 2, 9, 1, 600, 3),
		selftest.Attention(kernel.AttentionBack, 2, 1, 1, 270, 300),
	}
	for _, op := range []kernel.Op{kernel.RMSNorm, kernel.LayerNorm, kernel.Softmax, kernel.LogSoftmax, kernel.SoftmaxBack,
		kernel.CrossEntropy, kernel.CrossEntropyBack, kernel.ArgMax, kernel.RMSNormBack, kernel.LayerNormBack} {
		all = append(all, kernel.Command{Op: op, M: 2, N: longRow})
	}
	for f := kernel.ReduceSum; f <= kernel.ReduceSquares; f++ {
		n := map[bool]uint32{true: 301, false: longRow}[f == kernel.ReduceProduct] // A longer product would underflow.
		params := [10]uint32{kernel.ReduceFunction: f}
		all = append(all, kernel.Command{Op: kernel.Reduce, M: 2, N: n, K: 1, Params: params},
			kernel.Command{Op: kernel.Reduce, M: 1, N: n / 4, K: 3, Params: params})
	}
	for _, f := range []kernel.Function{kernel.ReduceMean, kernel.ReduceMax} {
		all = append(all, kernel.Command{
			Op: kernel.Pool2D, M: 2,
			Params: [10]uint32{
				kernel.WindowHeight: 20, kernel.WindowWidth: 23, kernel.WindowOutHeight: 2, kernel.WindowOutWidth: 3,
				kernel.WindowKernel: 21 * one, kernel.WindowStride: one, kernel.WindowPadding: one, kernel.PoolFunction: f,
			},
		})
	}
	return all
}

// inPlaceRows returns commands that overwrite their input, which a slice must not do before the last pass.
func inPlaceRows() *selftest.Case {
	c := selftest.NewCase("in place", selftest.Ordinary)
	x := matrix(c, 1, longRow)
	for _, op := range []kernel.Op{kernel.RMSNorm, kernel.LayerNorm, kernel.Softmax, kernel.SoftmaxBack} {
		c.Add(kernel.Command{Op: op, M: 1, N: longRow, Dst: x, A: x})
	}
	return c
}
