package transformer

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/weights"
)

// backward adds the slopes of sequence i, of t tokens, which forward has just taken through,
// to those of the parameters. Each token's loss counts share.
func (n *Network) backward(i, t int, share float64) {
	m, b := uint32(t), &n.back
	n.add(kernel.Command{Op: kernel.CrossEntropyBack, M: m, N: uint32(n.Vocab), Dst: n.logits, A: n.logits, B: n.next(i), Params: [10]uint32{bits(share)}})
	n.through(b.even, n.logits, n.final, &n.classifier, m, false)
	n.add(kernel.Command{Op: kernel.Fill, M: m, N: uint32(n.Dim), Dst: b.x})
	n.throughNorm(n.last, n.norm, m)
	for l := len(n.layers) - 1; l >= 0; l-- {
		n.throughTransform(&n.layers[l], m)
		n.throughAttend(&n.layers[l], m)
	}
	if n.embedding.Slope != (kernel.Operand{}) {
		n.add(kernel.Command{Op: kernel.GetRowsBack, M: m, N: uint32(n.Dim), K: uint32(n.Vocab), Dst: n.embedding.Slope, A: b.x, B: n.tokens(i)})
	}
}

// throughTransform takes x, the slope of what transform made, to that of the layer's middle.
func (n *Network) throughTransform(l *layer, m uint32) {
	b := &n.back
	n.through(b.product, b.x, l.product, &l.down, m, false)
	n.add(kernel.Command{Op: kernel.SwiGLUBack, M: m, N: uint32(n.Hidden), Dst: b.gates, A: l.g, B: l.u, C: b.product})
	second := b.gates
	second.Offset += uint64(4 * int(m) * n.Hidden)
	n.through(b.even, b.gates, l.even2, &l.gate, m, false)
	n.through(b.even, second, l.even2, &l.up, m, true)
	n.throughNorm(l.middle, l.normFFN, m)
}

// throughAttend takes x, the slope of the layer's middle, to that of what came in.
func (n *Network) throughAttend(l *layer, m uint32) {
	b := &n.back
	n.through(b.seen, b.x, l.seen, &l.o, m, false)
	c := n.attention(m)
	c.Op, c.Dst, c.A, c.B = kernel.AttentionBack, b.heads, l.heads, b.seen
	n.add(c)
	q, k, v := n.parts(b.heads, m)
	n.turn(q, m, n.Heads, kernel.Back)
	n.turn(k, m, n.KVHeads, kernel.Back)
	n.through(b.even, n.throughHeads(q, l.rawQ, b.rawQ, l.normQ, m*uint32(n.Heads)), l.even, &l.q, m, false)
	n.through(b.even, n.throughHeads(k, l.rawK, b.rawK, l.normK, m*uint32(n.KVHeads)), l.even, &l.k, m, true)
	n.through(b.even, v, l.even, &l.v, m, true)
	n.throughNorm(l.in, l.normAtt, m)
}

// throughHeads takes the slope of heads to that of what they were before their norm, if there
// is one. The norm does not learn.
func (n *Network) throughHeads(slope, raw, to kernel.Operand, norm weights.Weight, heads uint32) kernel.Operand {
	if norm.Value == (kernel.Operand{}) {
		return slope
	}
	n.add(kernel.Command{Op: kernel.RMSNormBack, M: heads, N: uint32(n.Head), Dst: to, A: raw, B: norm.Value, C: slope, Params: [10]uint32{bits(n.Epsilon)}})
	return to
}

// throughNorm takes even, the slope of what a norm made of src, and adds that of src to x.
func (n *Network) throughNorm(src kernel.Operand, w weights.Weight, m uint32) {
	b, dim := &n.back, uint32(n.Dim)
	n.add(kernel.Command{Op: kernel.RMSNormBack, M: m, N: dim, Dst: b.norm, A: src, B: w.Value, C: b.even, Params: [10]uint32{bits(n.Epsilon)}})
	n.plus(b.x, b.norm, m*dim)
	if w.Slope != (kernel.Operand{}) {
		last := b.norm
		last.Offset += uint64(4 * m * dim)
		n.plus(w.Slope, last, dim)
	}
}

// through takes the slope of x·w to that of x, or on top of it, and adds to that of w.
func (n *Network) through(dst, slope, x kernel.Operand, w *matrix, m uint32, onTop bool) {
	c := kernel.Command{Op: kernel.Gemm, M: m, N: w.in, K: w.out, Dst: dst, A: slope, B: w.Value}
	if onTop {
		c.Params[7] = bits(1)
	}
	n.add(c)
	if w.Slope != (kernel.Operand{}) {
		n.add(kernel.Command{Op: kernel.Gemm, Flags: kernel.TransA, M: w.out, N: w.in, K: m, Dst: w.Slope, A: slope, B: x, Params: [10]uint32{7: bits(1)}})
	}
	if w.low != (kernel.Operand{}) {
		n.throughThin(dst, slope, x, w, m)
	}
}

// throughThin adds what the matrix's adapter does.
func (n *Network) throughThin(dst, slope, x kernel.Operand, w *matrix, m uint32) {
	rank, scale, low := uint32(n.thin.Rank), bits(n.thin.scale()), n.back.low
	n.add(kernel.Command{Op: kernel.Gemm, Flags: kernel.TransA, M: w.out, N: rank, K: m, Dst: w.up.Slope, A: slope, B: w.low, Params: [10]uint32{6: scale, 7: bits(1)}})
	n.add(kernel.Command{Op: kernel.Gemm, M: m, N: rank, K: w.out, Dst: low, A: slope, B: w.up.Value, Params: [10]uint32{6: scale}})
	n.add(kernel.Command{Op: kernel.Gemm, Flags: kernel.TransA, M: rank, N: w.in, K: m, Dst: w.down.Slope, A: low, B: x, Params: [10]uint32{7: bits(1)}})
	n.add(kernel.Command{Op: kernel.Gemm, M: m, N: w.in, K: rank, Dst: dst, A: low, B: w.down.Value, Params: [10]uint32{7: bits(1)}})
}
