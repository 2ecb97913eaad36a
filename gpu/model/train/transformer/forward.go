package transformer

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/weights"
)

func (n *Network) add(c kernel.Command) { n.cmds = append(n.cmds, c) }

// tokens and next are where sequence i of the batch lies.
func (n *Network) tokens(i int) kernel.Operand {
	return kernel.Operand{Buffer: n.ids, Type: kernel.I32, Offset: uint64(8 * i * n.length)}
}

func (n *Network) next(i int) kernel.Operand {
	o := n.tokens(i)
	o.Offset += uint64(4 * n.length)
	return o
}

// forward takes sequence i, of t tokens, to its logits and its loss.
func (n *Network) forward(i, t int) {
	m := uint32(t)
	x := n.last
	if len(n.layers) > 0 {
		x = n.layers[0].in
	}
	n.add(kernel.Command{Op: kernel.GetRows, M: m, N: uint32(n.Dim), K: uint32(n.Vocab), Dst: x, A: n.embedding.Value, B: n.tokens(i)})
	for l := range n.layers {
		out := n.last
		if l+1 < len(n.layers) {
			out = n.layers[l+1].in
		}
		n.attend(&n.layers[l], m)
		n.transform(&n.layers[l], m, out)
	}
	n.normalise(n.final, n.last, n.norm, m)
	n.times(n.logits, n.final, &n.classifier, m)
	n.add(kernel.Command{Op: kernel.CrossEntropy, M: m, N: uint32(n.Vocab), Dst: at(n.losses, 0), A: n.logits, B: n.next(i)})
	n.add(kernel.Command{Op: kernel.Reduce, M: 1, N: m, K: 1, Dst: at(n.losses, uint64(4*(n.length+i))), A: at(n.losses, 0), Params: [10]uint32{kernel.SumOf}})
}

// parts returns where queries, keys and values of m tokens are in o.
func (n *Network) parts(o kernel.Operand, m uint32) (q, k, v kernel.Operand) {
	q, k, v = o, o, o
	k.Offset += uint64(4 * int(m) * n.Heads * n.Head)
	v.Offset = k.Offset + uint64(4*int(m)*n.KVHeads*n.Head)
	return q, k, v
}

// attend makes middle of a layer's in.
func (n *Network) attend(l *layer, m uint32) {
	n.normalise(l.even, l.in, l.normAtt, m)
	q, k, v := n.parts(l.heads, m)
	n.aim(q, l.rawQ, l.even, &l.q, l.normQ, m)
	n.aim(k, l.rawK, l.even, &l.k, l.normK, m)
	n.times(v, l.even, &l.v, m)
	n.turn(q, m, n.Heads, 0)
	n.turn(k, m, n.KVHeads, 0)
	c := n.attention(m)
	c.Op, c.Dst, c.A, c.B, c.C = kernel.Attention, l.seen, q, k, v
	n.add(c)
	n.times(l.middle, l.seen, &l.o, m)
	n.plus(l.middle, l.in, m*uint32(n.Dim))
}

// aim makes queries or keys, and normalises each head's where the model does.
func (n *Network) aim(dst, raw, x kernel.Operand, w *matrix, norm weights.Weight, m uint32) {
	if norm.Value == (kernel.Operand{}) {
		n.times(dst, x, w, m)
		return
	}
	n.times(raw, x, w, m)
	n.add(kernel.Command{Op: kernel.RMSNorm, M: m * w.out / uint32(n.Head), N: uint32(n.Head), Dst: dst, A: raw, B: norm.Value, Params: [10]uint32{bits(n.Epsilon)}})
}

// attention has the sizes of both directions.
func (n *Network) attention(m uint32) kernel.Command {
	return kernel.Command{Flags: kernel.Causal, M: m, N: uint32(n.Heads), K: uint32(n.Head), L: uint32(n.KVHeads), Params: [10]uint32{0, m}}
}

// transform makes out of a layer's middle.
func (n *Network) transform(l *layer, m uint32, out kernel.Operand) {
	n.normalise(l.even2, l.middle, l.normFFN, m)
	n.times(l.g, l.even2, &l.gate, m)
	n.times(l.u, l.even2, &l.up, m)
	n.add(kernel.Command{Op: kernel.SwiGLU, M: m, N: uint32(n.Hidden), Dst: l.product, A: l.g, B: l.u})
	n.times(out, l.product, &l.down, m)
	n.plus(out, l.middle, m*uint32(n.Dim))
}

func (n *Network) normalise(dst, src kernel.Operand, w weights.Weight, m uint32) {
	n.add(kernel.Command{Op: kernel.RMSNorm, M: m, N: uint32(n.Dim), Dst: dst, A: src, B: w.Value, Params: [10]uint32{bits(n.Epsilon)}})
}

// turn rotates heads by their positions, or with kernel.Back the slopes of turned ones.
func (n *Network) turn(x kernel.Operand, m uint32, heads int, back uint16) {
	if n.Halves {
		back |= kernel.Halves
	}
	n.add(kernel.Command{Op: kernel.RoPE, Flags: back, M: m, N: uint32(heads), K: uint32(n.Head), Dst: x, A: x, B: at(n.turns, 0)})
}

// times multiplies m rows of x by w.
func (n *Network) times(dst, x kernel.Operand, w *matrix, m uint32) {
	n.add(kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, M: m, N: w.out, K: w.in, Dst: dst, A: x, B: w.Value, C: w.bias})
	if w.low != (kernel.Operand{}) {
		rank, scale := uint32(n.thin.Rank), bits(n.thin.scale())
		n.add(kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, M: m, N: rank, K: w.in, Dst: w.low, A: x, B: w.down.Value})
		n.add(kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, M: m, N: w.out, K: rank, Dst: dst, A: w.low, B: w.up.Value, Params: [10]uint32{6: scale, 7: bits(1)}})
	}
}

func (n *Network) plus(dst, more kernel.Operand, words uint32) {
	n.add(kernel.Command{Op: kernel.Add, M: 1, N: words, Dst: dst, A: dst, B: more})
}
