package transformer

import (
	"cmp"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/train/weights"
)

func (n *Network) record(c kernel.Command) { n.cmds = append(n.cmds, c) }

// row returns the location of row i in a matrix of 4-byte elements.
func row(o kernel.Operand, i, columns int) kernel.Operand {
	o.Offset += 4 * uint64(i) * uint64(columns)
	return o
}

// run records a pass. Unless lossScale is zero, it also accumulates the gradients of the loss times lossScale.
func (n *Network) run(p *pass, lossScale float64) {
	n.place(p.slots)
	x := n.last
	if len(n.layers) > 0 {
		x = n.layers[0].in
	}
	n.gather(x, n.embedding.Value, p.tokens, p.rows, n.Dim, n.Vocab)
	elementwise{n, p.rows, n.Dim}.scale(x, n.spec.EmbeddingScale)
	if n.spec.LayerEmbedding > 0 {
		n.embedForLayers(p, x)
	}
	for i := range n.layers {
		l, out := &n.layers[i], n.last
		if i+1 < len(n.layers) {
			out = n.layers[i+1].in
		}
		n.selfAttention(l, p)
		n.gateAndUp(l, p.rows)
		n.activate(l, p.rows)
		n.finishLayer(l, out, p.rows)
	}
	n.head(p, lossScale)
	if lossScale != 0 {
		n.backward(p)
	}
}

// finishLayer computes the layer's result from n.product.
func (n *Network) finishLayer(l *layer, dst kernel.Operand, m int) {
	n.linear(l, n.product, m, output{beforeNorm(dst, l.rawFFN, l.postFFN), &l.down})
	n.addResidual(dst, l.rawFFN, l.afterAttn, l.postFFN, m)
	n.finishMixed(l, dst, m)
}

// head computes the loss of a pass from n.last. Unless lossScale is zero, it also computes the gradient of the final
// norm's output, in grad.normed, so that it never needs the logits of all rows at once.
func (n *Network) head(p *pass, lossScale float64) {
	n.rmsNorm(n.last, n.norm, p.rows)
	x, grad := n.normed, n.grad.normed
	if p.scored < p.rows { // The tokens of a prompt need no logits.
		x, grad = n.scored, n.grad.norm
		n.gather(x, n.normed, p.scoredRows, p.scored, n.Dim, p.rows)
	}
	for first, step := 0, n.logitRows(); first < p.scored; first += step {
		m := min(step, p.scored-first)
		n.computeLogits(row(x, first, n.Dim), m)
		c := kernel.Command{Op: kernel.CrossEntropy, M: uint32(m), N: uint32(n.Vocab), Dst: row(n.rowLosses, first, 1),
			A: n.logits, B: row(p.targets, first, 1)}
		if n.record(c); lossScale != 0 {
			c.Op, c.Dst, c.Params[0] = kernel.CrossEntropyBack, n.logits, bits(lossScale/cmp.Or(n.spec.LogitDivisor, 1))
			if n.record(c); n.spec.LogitSoftCap != 0 {
				elementwise{n, m, n.Vocab}.unaryBackward(kernel.Tanh, n.logits, n.uncapped)
			}
			n.linearBackward(nil, row(grad, first, n.Dim), row(x, first, n.Dim), m, output{n.logits, &n.lmHead})
		}
	}
	n.record(kernel.Command{
		Op: kernel.Reduce, M: 1, N: uint32(p.scored), K: 1, Dst: row(at(n.losses, 0), p.number, 1), A: n.rowLosses,
		Params: [10]uint32{kernel.SumOf},
	})
	if p.scored < p.rows && lossScale != 0 {
		n.zero(n.grad.normed, p.rows, n.Dim)
		n.record(kernel.Command{
			Op: kernel.GetRowsBack, M: uint32(p.scored), N: uint32(n.Dim), K: uint32(p.rows), Dst: n.grad.normed,
			A: grad, B: p.scoredRows,
		})
	}
}

// computeLogits computes n.logits from m rows of normalized hidden states.
func (n *Network) computeLogits(x kernel.Operand, m int) {
	all, raw, softCap := elementwise{n, m, n.Vocab}, n.logits, n.spec.LogitSoftCap
	if softCap != 0 {
		raw = n.uncapped
	}
	n.linear(nil, x, m, output{raw, &n.lmHead})
	if all.scale(raw, 1/(cmp.Or(n.spec.LogitDivisor, 1)*cmp.Or(softCap, 1))); softCap != 0 {
		all.unary(kernel.Tanh, n.logits, raw)
		all.scale(n.logits, softCap)
	}
}

// selfAttention computes the attention sublayer, from l.in to l.afterAttn.
func (n *Network) selfAttention(l *layer, p *pass) {
	m, projected := p.rows, n.reordered
	if p.alone() {
		projected = l.qkv
	}
	qkv := n.splitQKV(l, projected, m)
	q, k := beforeNorm(qkv[0], l.rawQ, l.normQ), beforeNorm(qkv[1], l.rawK, l.normK)
	v := beforeNorm(qkv[2], l.rawValues(), l.normV)
	n.linear(l, n.rmsNorm(l.in, l.normAtt, m), m, output{q, &l.q}, output{k, &l.k}, output{v, &l.v})
	n.outputNorm(qkv[0], q, l.normQ, m, n.Heads*l.Head)
	n.outputNorm(qkv[1], k, l.normK, m, l.KVHeads*l.Head)
	n.outputNorm(qkv[2], v, l.normV, m, l.KVHeads*l.Head)
	for i := range p.buckets {
		n.attend(l, p, &p.buckets[i])
	}
	n.linear(l, l.attended, m, output{beforeNorm(l.afterAttn, l.rawAtt, l.postAtt), &l.o})
	n.addResidual(l.afterAttn, l.rawAtt, l.in, l.postAtt, m)
}

// rawValues returns the input of the values' norm, which is the keys' if the layer has no projection for them.
func (l *layer) rawValues() kernel.Operand {
	if l.v.exists() {
		return l.rawV
	}
	return l.rawK
}

// addResidual finishes a sublayer whose last projection has written to beforeNorm(dst, raw, norm).
func (n *Network) addResidual(dst, raw, residual kernel.Operand, norm tensor.Tensor, m int) {
	n.outputNorm(dst, raw, norm, m, n.Dim)
	elementwise{n, m, n.Dim}.scale(dst, n.spec.ResidualScale)
	n.addTo(dst, residual, m, n.Dim)
}

// beforeNorm returns where a projection must write, which is raw if a norm follows it.
func beforeNorm(dst, raw kernel.Operand, norm tensor.Tensor) kernel.Operand {
	if norm.Cols == 0 {
		return dst
	}
	return raw
}

// outputNorm applies a QK norm or a post-norm, if the model has it, to each part of raw that is as wide as its weight.
func (n *Network) outputNorm(dst, raw kernel.Operand, norm tensor.Tensor, m, columns int) {
	if norm.Cols > 0 {
		parts := elementwise{n, m * (columns / norm.Cols), norm.Cols}
		parts.apply(kernel.RMSNorm, dst, raw, norm.Operand).Params[0] = bits(n.Epsilon)
	}
}

// gateAndUp computes l.g and l.u from l.afterAttn, and returns the input of their projections.
func (n *Network) gateAndUp(l *layer, m int) kernel.Operand {
	x := n.rmsNorm(l.afterAttn, l.normFFN, m)
	n.linear(l, x, m, output{l.g, &l.gate}, output{l.u, &l.up})
	return x
}

// activate computes n.product with SwiGLU or GeGLU.
func (n *Network) activate(l *layer, m int) {
	if all := (elementwise{n, m, l.Hidden}); n.spec.GeGLU {
		all.unary(kernel.GELUOf, n.product, l.g)
		all.apply(kernel.Mul, n.product, n.product, l.u)
	} else {
		all.apply(kernel.SwiGLU, n.product, l.g, l.u)
	}
}

// rmsNorm computes and returns n.normed. It returns src if the model lacks the norm.
func (n *Network) rmsNorm(src kernel.Operand, w weights.Weight, m int) kernel.Operand {
	if w.Value == (kernel.Operand{}) {
		return src
	}
	elementwise{n, m, n.Dim}.apply(kernel.RMSNorm, n.normed, src, w.Value).Params[0] = bits(n.Epsilon)
	return n.normed
}

// gather copies to dst the m rows of a table that a list names.
func (n *Network) gather(dst, table, list kernel.Operand, m, columns, tableRows int) {
	n.record(kernel.Command{
		Op: kernel.GetRows, M: uint32(m), N: uint32(columns), K: uint32(tableRows), Dst: dst, A: table, B: list,
	})
}

func (n *Network) addTo(dst, more kernel.Operand, rows, columns int) {
	n.record(kernel.Command{Op: kernel.Add, M: uint32(rows), N: uint32(columns), Dst: dst, A: dst, B: more})
}

func (n *Network) zero(dst kernel.Operand, rows, columns int) {
	n.record(kernel.Command{Op: kernel.Fill, M: uint32(rows), N: uint32(columns), Dst: dst})
}
