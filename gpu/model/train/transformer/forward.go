package transformer

import (
	"idlemesh/gpu/kernel"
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
	for i := range n.layers {
		l, out := &n.layers[i], n.last
		if i+1 < len(n.layers) {
			out = n.layers[i+1].in
		}
		n.selfAttention(l, p)
		n.gateAndUp(l, p.rows)
		n.swiGLU(l, p.rows)
		n.linear(l, n.product, p.rows, output{out, &l.down})
		n.addTo(out, l.afterAttn, p.rows, n.Dim)
	}
	n.head(p, lossScale)
	if lossScale != 0 {
		n.backward(p)
	}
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
		n.linear(nil, row(x, first, n.Dim), m, output{n.logits, &n.lmHead})
		c := kernel.Command{Op: kernel.CrossEntropy, M: uint32(m), N: uint32(n.Vocab), Dst: row(n.rowLosses, first, 1),
			A: n.logits, B: row(p.targets, first, 1)}
		if n.record(c); lossScale != 0 {
			c.Op, c.Dst, c.Params[0] = kernel.CrossEntropyBack, n.logits, bits(lossScale)
			n.record(c)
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

// selfAttention computes the attention sublayer, from l.in to l.afterAttn.
func (n *Network) selfAttention(l *layer, p *pass) {
	m, projected := p.rows, n.reordered
	if p.alone() {
		projected = l.qkv
	}
	qkv := n.splitQKV(projected, m)
	q, k := beforeNorm(qkv[0], l.rawQ, l.normQ), beforeNorm(qkv[1], l.rawK, l.normK)
	n.rmsNorm(l.in, l.normAtt, m)
	n.linear(l, n.normed, m, output{q, &l.q}, output{k, &l.k}, output{qkv[2], &l.v})
	n.headNorm(qkv[0], q, l.normQ, m*n.Heads)
	n.headNorm(qkv[1], k, l.normK, m*n.KVHeads)
	for i := range p.buckets {
		n.attend(l, p, &p.buckets[i])
	}
	n.linear(l, l.attended, m, output{l.afterAttn, &l.o})
	n.addTo(l.afterAttn, l.in, m, n.Dim)
}

// beforeNorm returns where queries or keys are projected to, which is raw if the model has a QK norm.
func beforeNorm(dst, raw kernel.Operand, norm weights.Weight) kernel.Operand {
	if norm.Value == (kernel.Operand{}) {
		return dst
	}
	return raw
}

// headNorm applies the QK norm, if the model has one.
func (n *Network) headNorm(dst, raw kernel.Operand, norm weights.Weight, heads int) {
	if norm.Value != (kernel.Operand{}) {
		n.record(kernel.Command{
			Op: kernel.RMSNorm, M: uint32(heads), N: uint32(n.Head), Dst: dst, A: raw, B: norm.Value,
			Params: [10]uint32{bits(n.Epsilon)},
		})
	}
}

// gateAndUp computes l.g and l.u from l.afterAttn.
func (n *Network) gateAndUp(l *layer, m int) {
	n.rmsNorm(l.afterAttn, l.normFFN, m)
	n.linear(l, n.normed, m, output{l.g, &l.gate}, output{l.u, &l.up})
}

// swiGLU computes n.product.
func (n *Network) swiGLU(l *layer, m int) {
	n.record(kernel.Command{Op: kernel.SwiGLU, M: uint32(m), N: uint32(n.Hidden), Dst: n.product, A: l.g, B: l.u})
}

// rmsNorm computes n.normed.
func (n *Network) rmsNorm(src kernel.Operand, w weights.Weight, m int) {
	n.record(kernel.Command{
		Op: kernel.RMSNorm, M: uint32(m), N: uint32(n.Dim), Dst: n.normed, A: src, B: w.Value,
		Params: [10]uint32{bits(n.Epsilon)},
	})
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
