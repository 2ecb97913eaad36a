package transformer

import (
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

// An output is the result of a projection, or the gradient of that result.
type output struct {
	at kernel.Operand
	w  *matrix
}

func (o output) absent() bool { return !o.w.exists() }

// linear computes x·wᵀ for m rows and each output, including the LoRA adapters of layer l. The base matmuls are
// consecutive, so that a GPU quantises x once.
func (n *Network) linear(l *layer, x kernel.Operand, m int, outputs ...output) {
	outputs = slices.DeleteFunc(outputs, output.absent)
	for _, o := range outputs {
		c := kernel.Command{
			Op: kernel.Gemm, Flags: kernel.TransB, M: uint32(m), N: o.w.out, K: o.w.in, Dst: o.at, A: x, B: o.w.Value,
			C: o.w.bias,
		}
		if c.B.Type != kernel.F32 {
			c.Op, c.Flags = kernel.GemmGGUF, kernel.Chain
		}
		n.matmul(c)
	}
	for _, o := range outputs {
		if n.projectDown(l, x, o.w, m); o.w.adapted() {
			n.matmul(kernel.Command{
				Op: kernel.Gemm, Flags: kernel.TransB, M: uint32(m), N: o.w.out, K: uint32(n.lora.Rank), Dst: o.at,
				A: l.lowRank[o.w.index], B: o.w.loraB.Value, Params: [10]uint32{6: bits(n.lora.scale()), 7: bits(1)},
			})
		}
	}
}

// projectDown computes the low-rank activation of w's adapter, if it has one.
func (n *Network) projectDown(l *layer, x kernel.Operand, w *matrix, m int) {
	if w.adapted() {
		n.matmul(kernel.Command{
			Op: kernel.Gemm, Flags: kernel.TransB, M: uint32(m), N: uint32(n.lora.Rank), K: w.in,
			Dst: l.lowRank[w.index], A: x, B: w.loraA.Value,
		})
	}
}

// linearBackward takes the gradients of some projections of x, and computes the gradient of x in dst. It also
// accumulates the gradients of their trainable weights.
func (n *Network) linearBackward(l *layer, dst, x kernel.Operand, m int, grads ...output) {
	for i, g := range slices.DeleteFunc(grads, output.absent) {
		w := g.w
		c := kernel.Command{Op: kernel.Gemm, M: uint32(m), N: w.in, K: w.out, Dst: dst, A: g.at, B: w.Value}
		if c.B.Type != kernel.F32 {
			c.Op = kernel.GemmGGUFBack
		}
		if i > 0 {
			accumulate(&c)
		}
		if n.kernels.Has(c.Op) {
			n.matmul(c)
		} else {
			n.matmulDequantized(c)
		}
		if w.Slope != (kernel.Operand{}) {
			n.matmul(kernel.Command{
				Op: kernel.Gemm, Flags: kernel.TransA, M: w.out, N: w.in, K: uint32(m), Dst: w.Slope, A: g.at, B: x,
				Params: [10]uint32{7: bits(1)},
			})
		}
		if w.adapted() {
			n.loraBackward(dst, g.at, x, l.lowRank[w.index], w, uint32(m))
		}
	}
}

// loraBackward adds the adapter's contribution to dst, and accumulates the gradients of its weights.
func (n *Network) loraBackward(dst, grad, x, lowRank kernel.Operand, w *matrix, m uint32) {
	rank, scale, low := uint32(n.lora.Rank), bits(n.lora.scale()), n.grad.lowRank
	n.matmul(kernel.Command{
		Op: kernel.Gemm, Flags: kernel.TransA, M: w.out, N: rank, K: m, Dst: w.loraB.Slope, A: grad, B: lowRank,
		Params: [10]uint32{6: scale, 7: bits(1)},
	})
	n.matmul(kernel.Command{
		Op: kernel.Gemm, M: m, N: rank, K: w.out, Dst: low, A: grad, B: w.loraB.Value, Params: [10]uint32{6: scale},
	})
	n.matmul(kernel.Command{
		Op: kernel.Gemm, Flags: kernel.TransA, M: rank, N: w.in, K: m, Dst: w.loraA.Slope, A: low,
		B: x, Params: [10]uint32{7: bits(1)},
	})
	n.matmul(kernel.Command{
		Op: kernel.Gemm, M: m, N: w.in, K: rank, Dst: dst, A: low, B: w.loraA.Value, Params: [10]uint32{7: bits(1)},
	})
}

// accumulate makes a Gemm or a GemmGGUFBack add to its Dst.
func accumulate(c *kernel.Command) {
	if c.Op == kernel.Gemm {
		c.Params[7] = bits(1)
	} else {
		c.Flags |= kernel.Accumulate
	}
}

// tileRows is the height of the GPU's matmul tiles. A part of a matmul has whole tiles if it can.
const tileRows = 64

// matmul records a matmul, in parts if it exceeds the cost limit of a command list. Parts with few rows would leave
// most of a GPU idle, so the sum is split too if it runs over the rows of B.
func (n *Network) matmul(c kernel.Command) {
	m, k := uint64(c.M), uint64(c.K)
	most := n.maxFLOP / (2 * uint64(c.N)) // the limit of rows times terms
	if m*k <= most {
		n.record(c)
		return
	}
	terms := k
	if c.Op == kernel.GemmGGUFBack || c.Op == kernel.Gemm && c.Flags&kernel.TransB == 0 {
		terms = min(k, max(1, most/min(m, PassTokens)/kernel.ChainLength)*kernel.ChainLength)
	}
	rows := max(1, most/terms)
	if rows > tileRows && rows < m {
		rows -= rows % tileRows
	}
	for first := uint64(0); first < m; first += rows {
		for term := uint64(0); term < k; term += terms {
			n.record(matmulPart(c, int(first), int(min(rows, m-first)), int(term), int(min(terms, k-term))))
		}
	}
}

// matmulPart returns the command for some rows of c and some terms of their sums. The parts of a row must run in order.
func matmulPart(c kernel.Command, firstRow, rows, firstTerm, terms int) kernel.Command {
	part, stride := c, c.Params[0]
	part.M, part.K, part.Dst = uint32(rows), uint32(terms), row(c.Dst, firstRow, int(c.N))
	if c.Op == kernel.Gemm && c.Flags&kernel.TransA != 0 {
		stride = max(stride, c.M)
		part.A = row(row(c.A, firstTerm, int(stride)), firstRow, 1)
	} else {
		stride = max(stride, c.K)
		part.A = row(row(c.A, firstRow, int(stride)), firstTerm, 1)
	}
	if c.Op != kernel.GemmGGUF {
		part.Params[0] = stride
	}
	if firstTerm > 0 {
		part.B = tensor.Tensor{Operand: c.B, Cols: int(c.N)}.Slice(firstTerm, terms).Operand
		accumulate(&part)
	}
	return part
}

// matmulDequantized gives the bits of the GemmGGUFBack c without that kernel. It dequantises the rows of one chain at a
// time.
func (n *Network) matmulDequantized(c kernel.Command) {
	for first := 0; first < int(c.K); first += kernel.ChainLength {
		part := matmulPart(c, 0, int(c.M), first, min(kernel.ChainLength, int(c.K)-first))
		if part.B.Type != kernel.BF16 {
			n.gather(n.dequantized, part.B, n.rowNumbers, int(part.K), int(c.N), int(part.K))
			part.B = n.dequantized
		}
		adds := part.Flags&kernel.Accumulate != 0
		if part.Op, part.Flags = kernel.Gemm, 0; adds {
			accumulate(&part)
		}
		n.matmul(part)
	}
}
