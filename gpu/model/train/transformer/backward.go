package transformer

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/train/weights"
)

// backward backpropagates from the gradient that the head method has left, and accumulates the parameter gradients.
func (n *Network) backward(p *pass) {
	m, g := p.rows, &n.grad
	n.zero(g.x, m, n.Dim)
	n.zeroSharedGradients(p)
	n.rmsNormBackward(n.last, n.norm, m)
	for i := len(n.layers) - 1; i >= 0; i-- {
		l := &n.layers[i]
		if width := n.Heads * l.Head; !p.alone() && (i == len(n.layers)-1 || l.Head != n.layers[i+1].Head) {
			n.zero(row(g.attended, m, width), 1, width) // the gradient of the buckets' padding
		}
		// The last of the layers that share their activations still has them from the forward pass.
		x := n.restore(l, p, i < n.scratch.shared-1)
		n.finishMixedBackward(l, m)
		n.feedForwardBackward(l, x, m)
		n.attentionBackward(l, p)
	}
	if n.embedding.Slope != (kernel.Operand{}) {
		n.record(kernel.Command{
			Op: kernel.GetRowsBack, M: uint32(m), N: uint32(n.Dim), K: uint32(n.Vocab), Dst: n.embedding.Slope,
			A: g.x, B: p.tokens,
		})
	}
}

// restore recomputes n.product, and the layer's activations too if they were overwritten. It returns the input of the
// gate and up projections.
func (n *Network) restore(l *layer, p *pass, overwritten bool) (x kernel.Operand) {
	if !overwritten {
		x = n.rmsNorm(l.afterAttn, l.normFFN, p.rows)
		n.activate(l, p.rows)
		return x
	}
	n.selfAttention(l, p)
	x = n.gateAndUp(l, p.rows)
	if n.activate(l, p.rows); l.postFFN.Exists() {
		n.finishLayer(l, n.grad.normed, p.rows) // Only the activations on the way to this result are needed.
	} else {
		n.projectDown(l, n.product, &l.down, p.rows)
	}
	return x
}

// residualBackward backpropagates grad.x through addResidual, and returns the gradient of the projection's output.
func (n *Network) residualBackward(raw kernel.Operand, norm tensor.Tensor, m int) kernel.Operand {
	grad := n.outputNormBackward(n.grad.x, raw, n.grad.branch, norm, m, n.Dim)
	return elementwise{n, m, n.Dim}.scaleTo(n.grad.branch, grad, n.spec.ResidualScale)
}

// feedForwardBackward backpropagates grad.x through the feed-forward sublayer, after restore has returned x.
func (n *Network) feedForwardBackward(l *layer, x kernel.Operand, m int) {
	g, all := &n.grad, elementwise{n, m, l.Hidden}
	gate, up := g.gates, row(g.gates, m, l.Hidden)
	n.linearBackward(l, g.product, n.product, m, output{n.residualBackward(l.rawFFN, l.postFFN, m), &l.down})
	if n.spec.GeGLU {
		all.apply(kernel.Mul, gate, g.product, l.u)
		all.unaryBackward(kernel.GELUOf, gate, l.g)
		all.unary(kernel.GELUOf, up, l.g)
		all.apply(kernel.Mul, up, up, g.product)
	} else {
		all.apply(kernel.SwiGLUBack, g.gates, l.g, l.u).C = g.product
	}
	n.linearBackward(l, g.normed, x, m, output{gate, &l.gate}, output{up, &l.up})
	n.rmsNormBackward(l.afterAttn, l.normFFN, m)
}

// attentionBackward backpropagates grad.x through the attention sublayer.
func (n *Network) attentionBackward(l *layer, p *pass) {
	m, g := p.rows, &n.grad
	n.linearBackward(l, g.attended, l.attended, m, output{n.residualBackward(l.rawAtt, l.postAtt, m), &l.o})
	for i := range p.buckets {
		n.attendBackward(l, p, &p.buckets[i])
	}
	qkv := n.splitQKV(l, g.qkv, m)
	q := n.outputNormBackward(qkv[0], l.rawQ, g.rawQ, l.normQ, m, n.Heads*l.Head)
	k := n.outputNormBackward(qkv[1], l.rawK, g.rawK, l.normK, m, l.KVHeads*l.Head)
	v := n.outputNormBackward(qkv[2], l.rawValues(), g.rawV, l.normV, m, l.KVHeads*l.Head)
	if l.k.exists() && !l.v.exists() {
		n.addTo(k, v, m, l.KVHeads*l.Head)
	}
	x := n.rmsNorm(l.in, l.normAtt, m)
	n.linearBackward(l, g.normed, x, m, output{q, &l.q}, output{k, &l.k}, output{v, &l.v})
	n.rmsNormBackward(l.in, l.normAtt, m)
}

// outputNormBackward backpropagates through outputNorm, whose weight is frozen, and returns where the gradient is.
func (n *Network) outputNormBackward(grad, raw, to kernel.Operand, norm tensor.Tensor, m, columns int) kernel.Operand {
	if norm.Cols == 0 {
		return grad
	}
	c := elementwise{n, m * (columns / norm.Cols), norm.Cols}.apply(kernel.RMSNormBack, to, raw, norm.Operand)
	c.C, c.Params[0] = grad, bits(n.Epsilon)
	return to
}

// rmsNormBackward backpropagates grad.normed through the RMSNorm of src, and adds the result to grad.x.
func (n *Network) rmsNormBackward(src kernel.Operand, w weights.Weight, m int) {
	g := &n.grad
	if w.Value == (kernel.Operand{}) {
		n.addTo(g.x, g.normed, m, n.Dim)
		return
	}
	n.record(kernel.Command{
		Op: kernel.RMSNormBack, M: uint32(m), N: uint32(n.Dim), Dst: g.norm, A: src, B: w.Value, C: g.normed,
		Params: [10]uint32{bits(n.Epsilon)},
	})
	n.addTo(g.x, g.norm, m, n.Dim)
	if w.Slope != (kernel.Operand{}) {
		n.addTo(w.Slope, row(g.norm, m, n.Dim), 1, n.Dim)
	}
}
