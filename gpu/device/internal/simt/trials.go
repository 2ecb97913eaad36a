package simt

import (
	"math"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// A trial holds the commands with which a Tuner judges one fast kernel.
type trial struct {
	name  string
	check []kernel.Command // small commands whose sizes are not multiples of any tile
	timed kernel.Command   // a command of the size that real models have
}

// trials lists every fast kernel. One that stands in for another comes after it.
func trials() (all []trial) {
	for _, t := range kernel.WeightTypes() {
		all = append(all, weightTrials(t)...)
	}
	all = append(all,
		gemmTrial(gemmTiled[kernel.F32]),
		linearTrial(gemmPipelined, 404, kernel.Command{Op: kernel.Gemm, M: 1536, N: 1536, K: 1536}),
		linearTrial(gemmShallow, 9, kernel.Command{Op: kernel.Gemm, M: 2048, N: 4096, K: 16}),
		attentionTrial())
	all = append(all, trainingTrials()...)
	all = append(all, integerTrials()...)
	all = append(all, sdpaTrial(), expressionTrial())
	// Graphs save the time to launch kernels, so many small ones are timed.
	norm := kernel.Command{Op: kernel.RMSNorm, M: 1, N: 100}
	graphs := trial{name: Graphs}
	for range 2 * MinGraph {
		graphs.check = append(graphs.check, norm)
	}
	return append(all, graphs)
}

// MinGraph is the smallest number of launches for which a graph is built.
const MinGraph = 16

func weightTrials(t kernel.DType) []trial {
	one := func(f *family, order uint16, few, many uint32) trial {
		return trial{name: f[t],
			check: []kernel.Command{selftest.Linear(t, order|kernel.FlagReLU, few, 37, 1280)},
			timed: selftest.Linear(t, order, many, 4096, 4096)}
	}
	if t.Format().Group == 0 {
		return []trial{one(&gemvLanes, kernel.Lanes, 2, 1), one(&gemmTiled, kernel.Chain, 9, 512)}
	}
	return []trial{
		one(&gemv, kernel.Chain, 2, 1), one(&mmaBatch, kernel.Chain, 19, 16), one(&mmaPrefill, kernel.Chain, 67, 256),
	}
}

// trainingTrials returns the trials of the fast kernels for training's shapes: thin GEMMs, attention over many queries,
// and attention's backward pass.
func trainingTrials() []trial {
	thin := trial{name: gemmThin, timed: kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, M: 2048, N: 16, K: 4096}}
	for flags := range uint16(4) {
		thin.check = append(thin.check, kernel.Command{Op: kernel.Gemm, Flags: flags, M: 20, N: 12, K: 404})
	}
	wide := trial{name: attentionWide,
		check: []kernel.Command{selftest.Attention(kernel.Attention, 65, 2, 1, 16, 83)},
		timed: selftest.Attention(kernel.Attention, 1024, 8, 2, 128, 1024)}
	return []trial{thin, wide, {name: attentionBackTiled,
		check: []kernel.Command{selftest.Attention(kernel.AttentionBack, 19, 6, 2, 80, 83)},
		timed: selftest.Attention(kernel.AttentionBack, 512, 8, 2, 128, 512)}}
}

// integerTrials returns the trials of the fast kernels that multiply integers on tensor cores.
func integerTrials() []trial {
	one := func(name string, c kernel.Command) trial {
		check, timed := c, c
		check.M, check.N, check.K = 67, 48, 164
		timed.M, timed.N, timed.K = 1536, 1536, 1536
		return trial{name: name, check: []kernel.Command{check}, timed: timed}
	}
	return []trial{
		one(mmaRotated, kernel.Command{Op: kernel.GemmRotated, Flags: kernel.TransB | kernel.AddTo, C: selftest.Present}),
		one(mmaHalf, kernel.Command{Op: kernel.GemmHalf, Flags: kernel.TransB | kernel.AddTo, C: selftest.Present}),
		one(mmaI8, kernel.Command{Op: kernel.GemmI8}), one(mmaAffine, kernel.Command{Op: kernel.GemmAffine}),
	}
}

// gemmTrial returns the trial of a fast GEMM kernel. It checks batches with transposed and strided operands, a bias and
// ReLU, and times a large square product.
func gemmTrial(name string) trial {
	const ld, stride = 420, 420 * 420
	t := trial{name: name, timed: kernel.Command{Op: kernel.Gemm, M: 1536, N: 1536, K: 1536}}
	for _, flags := range []uint16{kernel.TransA, kernel.TransB | kernel.FlagReLU} {
		t.check = append(t.check, kernel.Command{
			Op: kernel.Gemm, Flags: flags, M: 33, N: 17, K: 401, L: 2, C: selftest.Present,
			Params: [10]uint32{
				kernel.GemmLeadA: ld, kernel.GemmLeadB: ld, kernel.GemmLeadDst: ld, kernel.GemmBatchA: stride,
				kernel.GemmBatchB: stride,
				kernel.GemmAlpha:  math.Float32bits(0.5), kernel.GemmBeta: math.Float32bits(2),
			},
		})
	}
	return t
}

func attentionTrial() trial {
	return trial{name: attentionTiled,
		check: []kernel.Command{selftest.Attention(kernel.Attention, 5, 6, 2, 80, 401)},
		timed: selftest.Attention(kernel.Attention, 1, 32, 8, 80, 1024)}
}

// linearTrial returns the trial of a GEMM kernel that has no activation, and may need rows whose length is a
// multiple of four. The checked commands have sums of length k.
func linearTrial(name string, k uint32, timed kernel.Command) trial {
	t := gemmTrial(name)
	t.timed = timed
	for i := range t.check {
		c := &t.check[i]
		c.Flags &^= kernel.FlagReLU
		c.M, c.N, c.K = 68, 36, k
	}
	return t
}

func sdpaTrial() trial {
	narrow := selftest.SDPA{Sequences: 1, Tokens: 19, Heads: 6, KVHeads: 2, Dim: 8, Rows: 21, Flags: kernel.Causal}
	wide := selftest.SDPA{Sequences: 1, Tokens: 3, Heads: 1, KVHeads: 1, Dim: 68, Rows: 390, Dropout: 0.5}
	timed := selftest.SDPA{Sequences: 1, Tokens: 1024, Heads: 8, KVHeads: 2, Dim: 128, Rows: 1024, Flags: kernel.Causal}
	return trial{name: sdpaTiled, check: append(narrow.Commands(), wide.Commands()...), timed: timed.Commands()[1]}
}

func expressionTrial() trial {
	check := kernel.Command{Op: kernel.Expression, M: 2, N: 3, K: 5, L: 44}
	check.Params = kernel.Load(0, 0).Apply(kernel.Erf).Params()
	timed := check
	timed.L = 1 << 17
	return trial{name: expressionQuads, check: []kernel.Command{check}, timed: timed}
}
