package conformance

import (
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// scaled gives a matmul a bias, and factors for its product and for the old result.
func scaled(c kernel.Command) kernel.Command {
	c.C = selftest.Present
	c.Params[kernel.GemmAlpha] = math.Float32bits(-0.3)
	c.Params[kernel.GemmBeta] = math.Float32bits(1.5)
	return c
}

// quadCommands returns small commands whose rows are multiples of four elements, which a GPU reads four at a time.
func quadCommands() []kernel.Command {
	a, b, c := kernel.Load(0, 0), kernel.Load(1, 1), kernel.Load(2, 0)
	expression := func(e kernel.Expr, flags uint16) kernel.Command {
		return kernel.Command{Op: kernel.Expression, Flags: flags, M: 2, N: 3, K: 5, L: 12, Params: e.Params()}
	}
	deep, shallow := kernel.Command{Op: kernel.Gemm, M: 5, N: 8, K: 20}, kernel.Command{Op: kernel.Gemm, M: 9, N: 8, K: 4}
	attention := selftest.SDPA{
		Sequences: 1, Tokens: 5, Heads: 1, KVHeads: 1, Dim: 4, Rows: 7, Flags: kernel.Masked | kernel.MaskByToken,
	}
	return append(attention.Commands(), deep, scaled(deep), scaled(shallow),
		expression(a.Mul(b).Add(c.Apply(kernel.Erf)).Div(kernel.Constant(3)), kernel.Broadcast(2, 3)),
		expression(a.Combine(kernel.Less, b).Select(a.Apply(kernel.Tanh), c.Apply(kernel.Sigmoid).Sub(a)),
			kernel.Broadcast(0, 0)|kernel.Broadcast(1, 1)|kernel.Broadcast(2, 2)))
}

// largeQuadCommands returns such commands whose sizes cross the edges of a tile and of a chain.
func largeQuadCommands() (all []kernel.Command) {
	const fullMask = kernel.Masked | kernel.MaskBySequence | kernel.MaskByHead | kernel.MaskByToken
	for flags := range uint16(4) {
		all = append(all, kernel.Command{Op: kernel.Gemm, Flags: flags, M: 132, N: 136, K: 20},
			kernel.Command{Op: kernel.Gemm, Flags: flags, M: 67, N: 259, K: 13 + uint32(flags)})
	}
	all = append(all, scaled(kernel.Command{Op: kernel.Gemm, Flags: kernel.TransA, M: 36, N: 40, K: 391, L: 2}))
	return slices.Concat(all,
		selftest.SDPA{Sequences: 1, Tokens: 3, Heads: 1, KVHeads: 1, Dim: 132, Rows: 130, Dropout: 0.5}.Commands(),
		selftest.SDPA{
			Sequences: 1, Tokens: 67, Heads: 1, KVHeads: 1, Dim: 68, Rows: 131, Flags: kernel.HalfScores,
		}.Commands(),
		selftest.SDPA{Sequences: 1, Tokens: 5, Heads: 1, KVHeads: 1, Dim: 4, Rows: 790, Dropout: 0.1}.Commands(),
		selftest.SDPA{
			Sequences: 2, Tokens: 130, Heads: 2, KVHeads: 1, Dim: 4, Rows: 130, Flags: kernel.Causal | fullMask, Skipped: 1,
		}.Commands())
}

// adaptedLayers returns command lists in which a backend can fuse a LoRA adapter's matmul into the block-scaled
// matmul after it.
func adaptedLayers(op kernel.Op) (all []*selftest.Case) {
	const rows, columns = 131, 134
	for _, values := range []selftest.Values{selftest.Ordinary, selftest.Zeros} {
		c := selftest.NewCase(fmt.Sprint(kernel.Find(op).Name, " adapted layers,", values), values)
		plain := kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, M: rows, N: columns, K: 16}
		adding := scaled(kernel.Command{Op: kernel.Gemm, M: rows, N: columns, K: 3})
		adding.C = kernel.Operand{}
		product := selftest.Scaled(op, kernel.F32, kernel.TransB|kernel.AddTo, rows, columns, 70)
		for _, adapter := range []kernel.Command{plain, adding} {
			product.Dst = c.Add(adapter).Dst
			product.A = c.Add(product).A
			product.C = selftest.Present
		}
		all = append(all, c)
	}
	return all
}
