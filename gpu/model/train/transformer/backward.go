package transformer

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/train/weights"
)

// backward backpropagates through sequence i, which has t tokens, and accumulates the parameter gradients. It must be
// called directly after the forward method. The loss of each token is weighted by lossScale.
func (n *Network) backward(i, t int, lossScale float64) {
	m, b, first := uint32(t), &n.grad, n.firstTarget[i]
	scored := uint32(t - first)
	n.record(kernel.Command{
		Op: kernel.CrossEntropyBack, M: scored, N: uint32(n.Vocab), Dst: n.logits, A: n.logits, B: n.targets(i),
		Params: [10]uint32{bits(lossScale)},
	})
	if first > 0 {
		n.record(kernel.Command{Op: kernel.Fill, M: uint32(first), N: uint32(n.Dim), Dst: b.normed})
	}
	n.linearBackward(row(b.normed, first, n.Dim), n.logits, row(n.final, first, n.Dim), &n.lmHead, scored, false)
	n.record(kernel.Command{Op: kernel.Fill, M: m, N: uint32(n.Dim), Dst: b.x})
	n.rmsNormBackward(n.last, n.norm, m)
	for l := len(n.layers) - 1; l >= 0; l-- {
		n.feedForwardBackward(&n.layers[l], m)
		n.attentionBackward(&n.layers[l], m)
	}
	if n.embedding.Slope != (kernel.Operand{}) {
		n.record(kernel.Command{
			Op: kernel.GetRowsBack, M: m, N: uint32(n.Dim), K: uint32(n.Vocab), Dst: n.embedding.Slope,
			A: b.x, B: n.tokens(i),
		})
	}
}

// feedForwardBackward backpropagates grad.x through the feed-forward sublayer.
func (n *Network) feedForwardBackward(l *layer, m uint32) {
	b := &n.grad
	n.linearBackward(b.product, b.x, l.product, &l.down, m, false)
	n.record(kernel.Command{
		Op: kernel.SwiGLUBack, M: m, N: uint32(n.Hidden), Dst: b.gates, A: l.g, B: l.u, C: b.product,
	})
	second := b.gates
	second.Offset += uint64(4 * int(m) * n.Hidden)
	n.linearBackward(b.normed, b.gates, l.ffnNormed, &l.gate, m, false)
	n.linearBackward(b.normed, second, l.ffnNormed, &l.up, m, true)
	n.rmsNormBackward(l.afterAttn, l.normFFN, m)
}

// attentionBackward backpropagates grad.x through the attention sublayer.
func (n *Network) attentionBackward(l *layer, m uint32) {
	b := &n.grad
	n.linearBackward(b.attended, b.x, l.attended, &l.o, m, false)
	c := n.attentionShape(m)
	c.Op, c.Dst, c.A, c.B = kernel.AttentionBack, b.qkv, l.qkv, b.attended
	n.record(c)
	q, k, v := n.splitQKV(b.qkv, m)
	n.applyRoPE(q, m, n.Heads, kernel.Back)
	n.applyRoPE(k, m, n.KVHeads, kernel.Back)
	n.linearBackward(b.normed, n.headNormBackward(q, l.rawQ, b.rawQ, l.normQ, m*uint32(n.Heads)),
		l.normed, &l.q, m, false)
	n.linearBackward(b.normed, n.headNormBackward(k, l.rawK, b.rawK, l.normK, m*uint32(n.KVHeads)),
		l.normed, &l.k, m, true)
	n.linearBackward(b.normed, v, l.normed, &l.v, m, true)
	n.rmsNormBackward(l.in, l.normAtt, m)
}

// headNormBackward backpropagates through the QK norm, if the model has one. The norm's weight is frozen.
func (n *Network) headNormBackward(grad, raw, to kernel.Operand, norm weights.Weight, heads uint32) kernel.Operand {
	if norm.Value == (kernel.Operand{}) {
		return grad
	}
	n.record(kernel.Command{
		Op: kernel.RMSNormBack, M: heads, N: uint32(n.Head), Dst: to, A: raw, B: norm.Value, C: grad,
		Params: [10]uint32{bits(n.Epsilon)},
	})
	return to
}

// rmsNormBackward backpropagates grad.normed through the RMSNorm of src, and adds the result to grad.x.
func (n *Network) rmsNormBackward(src kernel.Operand, w weights.Weight, m uint32) {
	b, dim := &n.grad, uint32(n.Dim)
	n.record(kernel.Command{
		Op: kernel.RMSNormBack, M: m, N: dim, Dst: b.norm, A: src, B: w.Value, C: b.normed,
		Params: [10]uint32{bits(n.Epsilon)},
	})
	n.addTo(b.x, b.norm, m*dim)
	if w.Slope != (kernel.Operand{}) {
		last := b.norm
		last.Offset += uint64(4 * m * dim)
		n.addTo(w.Slope, last, dim)
	}
}

// linearBackward takes grad, the gradient of x·wᵀ, and computes the gradient of x. It writes that gradient to dst, or
// adds it to dst if the accumulate flag is set. It also accumulates the gradient of w.
func (n *Network) linearBackward(dst, grad, x kernel.Operand, w *matrix, m uint32, accumulate bool) {
	c := kernel.Command{Op: kernel.Gemm, M: m, N: w.in, K: w.out, Dst: dst, A: grad, B: w.Value}
	if accumulate {
		c.Params[7] = bits(1)
	}
	if w.Slope == (kernel.Operand{}) {
		n.frozenBackward(c, w)
	} else {
		n.record(c)
		n.record(kernel.Command{
			Op: kernel.Gemm, Flags: kernel.TransA, M: w.out, N: w.in, K: m, Dst: w.Slope, A: grad,
			B: x, Params: [10]uint32{7: bits(1)},
		})
	}
	if w.lowRank != (kernel.Operand{}) {
		n.loraBackward(dst, grad, x, w, m)
	}
}

// frozenBackward records the matmul c, whose B is a frozen weight, in tiles of that weight's rows. No kernel multiplies
// by a quantised matrix in this direction, so each tile is dequantised into one small buffer just before its use.
func (n *Network) frozenBackward(c kernel.Command, w *matrix) {
	whole := tensor.Tensor{Operand: w.Value, Rows: int(w.out), Cols: int(w.in)}
	grad, rows := c.A, tileRows(whole.Cols)
	for first := 0; first < whole.Rows; first += rows {
		tile := whole.Slice(first, min(rows, whole.Rows-first))
		c.K, c.A, c.B, c.Params[0] = uint32(tile.Rows), row(grad, first, 1), tile.Operand, w.out
		if tile.Type != kernel.F32 && tile.Type != kernel.BF16 {
			n.record(kernel.Command{
				Op: kernel.GetRows, M: c.K, N: w.in, K: c.K, Dst: n.dequantized, A: c.B, B: n.rowNumbers,
			})
			c.B = n.dequantized
		}
		n.record(c)
		c.Params[7] = bits(1)
	}
}

const maxTileRows = 1024

// tileRows returns the number of rows in a tile of about a million weights. A multiple of 16 keeps tiles aligned.
func tileRows(columns int) int { return min(max(16, (1<<20)/columns&^15), maxTileRows) }

// loraBackward adds the adapter's contribution to dst, and accumulates the gradients of its weights.
func (n *Network) loraBackward(dst, grad, x kernel.Operand, w *matrix, m uint32) {
	rank, scale, low := uint32(n.lora.Rank), bits(n.lora.scale()), n.grad.lowRank
	n.record(kernel.Command{
		Op: kernel.Gemm, Flags: kernel.TransA, M: w.out, N: rank, K: m, Dst: w.loraB.Slope, A: grad, B: w.lowRank,
		Params: [10]uint32{6: scale, 7: bits(1)},
	})
	n.record(kernel.Command{
		Op: kernel.Gemm, M: m, N: rank, K: w.out, Dst: low, A: grad, B: w.loraB.Value, Params: [10]uint32{6: scale},
	})
	n.record(kernel.Command{
		Op: kernel.Gemm, Flags: kernel.TransA, M: rank, N: w.in, K: m, Dst: w.loraA.Slope, A: low,
		B: x, Params: [10]uint32{7: bits(1)},
	})
	n.record(kernel.Command{
		Op: kernel.Gemm, M: m, N: w.in, K: rank, Dst: dst, A: low, B: w.loraA.Value, Params: [10]uint32{7: bits(1)},
	})
}
