package conformance

import (
	"fmt"
	"math"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// batchCases returns lists whose commands a backend can run together, and lists in which it must keep them apart.
func batchCases() []*selftest.Case {
	all := []*selftest.Case{dependentCommands(), mixedSampling(), samplingAtBoundaries(), optimizerStep()}
	for _, t := range []kernel.DType{kernel.F32, kernel.F16, kernel.Q80} {
		all = append(all, decodeStep(t))
	}
	return all
}

// matrix adds a matrix with generated contents to a case, which also compares those contents in the end.
func matrix(c *selftest.Case, rows, columns uint32) kernel.Operand {
	return c.Add(kernel.Command{Op: kernel.Copy, M: rows, N: columns}).Dst
}

// past returns the operand that starts some words after o.
func past(o kernel.Operand, words uint32) kernel.Operand {
	o.Offset += 4 * uint64(words)
	return o
}

// optimizerStep measures, scales and applies gradients of several sizes. The last of them overlaps the others.
func optimizerStep() *selftest.Case {
	const words, rate = 900, 0x3e800000 // The rate is 0.25.
	c := selftest.NewCase("optimizer step", selftest.Ordinary)
	gradients, weights, state := matrix(c, 1, words), matrix(c, 1, words), matrix(c, 2, words)
	sums := matrix(c, 1, words)
	c.Add(kernel.Command{Op: kernel.Mul, M: 2, N: words, Dst: state, A: state, B: state})
	for _, op := range []kernel.Op{kernel.Reduce, kernel.Expression, kernel.AdamW, kernel.SGD} {
		for _, part := range [][2]uint32{{0, 300}, {300, 1}, {301, 599}, {0, 310}} {
			first := part[0]
			cmd := kernel.Command{Op: op, M: 1, N: part[1], A: past(gradients, first)}
			switch op {
			case kernel.Reduce:
				cmd.K, cmd.Dst = 1, past(sums, first)
				cmd.Params[kernel.ReduceFunction] = kernel.ReduceSquares
			case kernel.Expression:
				cmd.K, cmd.L, cmd.Dst = 1, 1, cmd.A
				cmd.Params = kernel.Load(0, 0).Mul(kernel.Constant(float32(cmd.N))).Params()
			default:
				cmd.Dst, cmd.C = past(weights, first), past(state, 2*first)
				cmd.Params = [10]uint32{rate, rate, rate}
			}
			if op == kernel.AdamW {
				cmd.Params[kernel.AdamWCorrection1], cmd.Params[kernel.AdamWCorrection2] = rate, rate
			}
			c.Add(cmd)
		}
	}
	return c
}

// decodeStep returns two layers for sequences of different lengths, which have pages of type t.
func decodeStep(t kernel.DType) *selftest.Case {
	const heads, kvHeads, dim, width, kvWidth, pages = 10, 2, 32, 10 * 32, 2 * 32, 5
	tokens, positions, rows := []uint32{1, 3, 1, 1, 1}, []uint32{0, 60, 383, 384, 17}, uint32(7)
	c := selftest.NewCase(fmt.Sprint("decode step,", t), selftest.Ordinary)
	each := func(add func(sequence, row uint32)) {
		row := uint32(0)
		for i, n := range tokens {
			add(uint32(i), row)
			row += n
		}
	}
	x := c.Add(kernel.Command{Op: kernel.RMSNorm, M: rows, N: width}).Dst
	linear := func(in kernel.Operand, n uint32) kernel.Operand {
		return c.Add(kernel.Command{
			Op: kernel.GemmGGUF, Flags: kernel.Chain, M: rows, N: n, K: width, A: in, B: kernel.Operand{Type: kernel.Q40},
		}).Dst
	}
	linear(x, width)
	linear(x, kvWidth)
	// Generated weights make the projections too large for a softmax, so attention gets operands of its own.
	q, k, v, attended := matrix(c, rows, width), matrix(c, rows, kvWidth), matrix(c, rows, kvWidth), matrix(c, rows, width)
	attention := selftest.Attention(kernel.AttentionPaged, 1, heads, kvHeads, dim, 400)
	if t != kernel.F32 {
		attention = selftest.PackedAttention(t, 1, heads, kvHeads, dim, 400)
	}
	attention.Params[kernel.AttentionPages] = 2 * pages
	attention = c.Add(attention)
	attention.Params[kernel.AttentionPages] = pages
	pageWords := 2 * kvHeads * uint32(kernel.PackedBlock(t, dim)) / 4
	if t == kernel.F32 {
		pageWords = 2 * kernel.PageRows * kvWidth
	}

	var frequencies kernel.Operand
	for range 2 { // The second layer differs only in its pages, so a backend may reuse the plan of the first.
		for _, o := range []struct {
			kernel.Operand
			heads uint32
		}{{q, heads}, {k, kvHeads}} {
			each(func(i, row uint32) {
				at := past(o.Operand, row*o.heads*dim)
				frequencies = c.Add(kernel.Command{Op: kernel.RoPE, M: tokens[i], N: o.heads, K: dim, Dst: at, A: at,
					B: frequencies, Params: [10]uint32{kernel.RoPEPosition: positions[i]}}).B
			})
		}
		each(func(i, row uint32) {
			store := kernel.Command{Op: kernel.KVPack, M: tokens[i], K: dim, L: kvHeads, A: past(k, row*kvWidth),
				B: past(v, row*kvWidth), Params: [10]uint32{kernel.KVRow: positions[i] % kernel.PageRows}}
			store.Dst = past(attention.B, (4-i)*pageWords)
			if t == kernel.F32 {
				store.Op, store.N, store.K, store.L = kernel.KVAppend, kvWidth, kernel.PageRows, 0
				store.C = past(store.Dst, kernel.PageRows*kvWidth)
			}
			c.Add(store)
		})
		each(func(i, row uint32) {
			attention.M, attention.Dst, attention.A = tokens[i], past(attended, row*width), past(q, row*width)
			attention.Params[kernel.AttentionPosition] = positions[i]
			attention.Params[kernel.AttentionRows] = positions[i] + tokens[i]
			c.Add(attention)
		})
		linear(attended, 35)
		attention.B = past(attention.B, pages*pageWords)
	}
	gate := c.Add(kernel.Command{Op: kernel.SwiGLU, M: rows, N: width}).Dst
	linear(gate, 35)
	return c
}

// dependentCommands returns neighbours with the same kernel, of which one reads or overwrites the memory of another.
func dependentCommands() *selftest.Case {
	c := selftest.NewCase("dependent commands", selftest.Ordinary)
	x := matrix(c, 8, 512)
	for i, rows := range [][2]uint32{{0, 0}, {0, 0}, {2, 1}, {4, 6}, {6, 0}, {3, 6}} {
		c.Add(kernel.Command{Op: kernel.RoPE, M: 1 + uint32(i%2), N: 8, K: 64, Dst: past(x, 512*rows[0]),
			A: past(x, 512*rows[1]), Params: [10]uint32{kernel.RoPEPosition: uint32(i + 1)}})
	}
	first := c.Add(selftest.Linear(kernel.Q80, kernel.Chain, 1, 70, 64))
	second := selftest.Linear(kernel.Q80, kernel.Chain, 1, 70, 64)
	second.A, second.Dst = first.A, first.Dst
	c.Add(second)
	return c
}

// sampleEach adds a Sample command for each of the settings, which are the temperature, top-p and top-k.
func sampleEach(c *selftest.Case, logits kernel.Operand, rows, n uint32, settings [][3]float32) {
	tokens := c.Add(kernel.Command{
		Op: kernel.Fill, M: uint32(len(settings)), N: rows, Dst: kernel.Operand{Type: kernel.I32},
	}).Dst
	for i, s := range settings {
		c.Add(kernel.Command{
			Op: kernel.Sample, M: rows, N: n, K: uint32(s[2]), Dst: past(tokens, uint32(i)*rows), A: logits,
			Params: [10]uint32{
				kernel.RNGSeed: uint32(i), kernel.RNGSeedHigh: 7, kernel.RNGCounter: 11,
				kernel.SampleTemperature: math.Float32bits(s[0]), kernel.SampleTopP: math.Float32bits(s[1]),
			},
		})
	}
}

// mixedSampling returns the settings that clients send, and extreme ones, in one batch.
func mixedSampling() *selftest.Case {
	c := selftest.NewCase("mixed sampling", selftest.Ordinary)
	sampleEach(c, matrix(c, 3, 5000), 3, 5000, [][3]float32{
		{0}, {1}, {0.7, 0.9}, {0.05, 0.95}, {0.1, 0, 40}, {0.3, 0.9, 50}, {1, 0, 1}, {2, 0.5, 3000}, {1, 0, 5000},
		{1, 1e-9}, {0.02, 0.99999994}, {1e-30, 0.9}, {1e30, 0.3}, {float32(math.Inf(1)), 0.3},
	})
	return c
}

// samplingAtBoundaries has equal logits, so that cumulative weights equal the top-p threshold exactly.
func samplingAtBoundaries() *selftest.Case {
	c := selftest.NewCase("sampling at boundaries", selftest.Ordinary)
	logits := c.Add(kernel.Command{
		Op: kernel.Fill, M: 6, N: 1000,
		Params: [10]uint32{kernel.FillBits: math.Float32bits(3)},
	}).Dst
	sampleEach(c, logits, 6, 1000, [][3]float32{{1, 0.5}, {1, 0.25, 8}, {1, 0.3}, {1, 0, 700}})
	return c
}
