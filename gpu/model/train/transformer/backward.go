package transformer

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/weights"
)

// backward backpropagates from the gradient that the head method has left, and accumulates the parameter gradients.
func (n *Network) backward(p *pass) {
	m, g := p.rows, &n.grad
	n.zero(g.x, m, n.Dim)
	if !p.alone() {
		n.zero(row(g.attended, m, n.Heads*n.Head), 1, n.Heads*n.Head) // the gradient of the buckets' padding
	}
	n.rmsNormBackward(n.last, n.norm, m)
	for i := len(n.layers) - 1; i >= 0; i-- {
		l := &n.layers[i]
		// The last of the layers that share their activations still has them from the forward pass.
		if i < n.scratch.shared-1 {
			n.selfAttention(l, p)
			n.gateAndUp(l, m)
			n.swiGLU(l, m)
			n.projectDown(l, n.product, &l.down, m)
		} else {
			n.rmsNorm(l.afterAttn, l.normFFN, m)
			n.swiGLU(l, m)
		}
		n.feedForwardBackward(l, m)
		n.attentionBackward(l, p)
	}
	if n.embedding.Slope != (kernel.Operand{}) {
		n.record(kernel.Command{
			Op: kernel.GetRowsBack, M: uint32(m), N: uint32(n.Dim), K: uint32(n.Vocab), Dst: n.embedding.Slope,
			A: g.x, B: p.tokens,
		})
	}
}

// feedForwardBackward backpropagates grad.x through the feed-forward sublayer, whose n.normed and n.product it needs.
func (n *Network) feedForwardBackward(l *layer, m int) {
	g := &n.grad
	n.linearBackward(l, g.product, n.product, m, output{g.x, &l.down})
	n.record(kernel.Command{
		Op: kernel.SwiGLUBack, M: uint32(m), N: uint32(n.Hidden), Dst: g.gates, A: l.g, B: l.u, C: g.product,
	})
	n.linearBackward(l, g.normed, n.normed, m, output{g.gates, &l.gate}, output{row(g.gates, m, n.Hidden), &l.up})
	n.rmsNormBackward(l.afterAttn, l.normFFN, m)
}

// attentionBackward backpropagates grad.x through the attention sublayer.
func (n *Network) attentionBackward(l *layer, p *pass) {
	m, g := p.rows, &n.grad
	n.linearBackward(l, g.attended, l.attended, m, output{g.x, &l.o})
	for i := range p.buckets {
		n.attendBackward(l, p, &p.buckets[i])
	}
	qkv := n.splitQKV(g.qkv, m)
	q := n.headNormBackward(qkv[0], l.rawQ, g.rawQ, l.normQ, m*n.Heads)
	k := n.headNormBackward(qkv[1], l.rawK, g.rawK, l.normK, m*n.KVHeads)
	n.rmsNorm(l.in, l.normAtt, m)
	n.linearBackward(l, g.normed, n.normed, m, output{q, &l.q}, output{k, &l.k}, output{qkv[2], &l.v})
	n.rmsNormBackward(l.in, l.normAtt, m)
}

// headNormBackward backpropagates through the QK norm, if the model has one. The norm's weight is frozen.
func (n *Network) headNormBackward(grad, raw, to kernel.Operand, norm weights.Weight, heads int) kernel.Operand {
	if norm.Value == (kernel.Operand{}) {
		return grad
	}
	n.record(kernel.Command{
		Op: kernel.RMSNormBack, M: uint32(heads), N: uint32(n.Head), Dst: to, A: raw, B: norm.Value, C: grad,
		Params: [10]uint32{bits(n.Epsilon)},
	})
	return to
}

// rmsNormBackward backpropagates grad.normed through the RMSNorm of src, and adds the result to grad.x.
func (n *Network) rmsNormBackward(src kernel.Operand, w weights.Weight, m int) {
	g := &n.grad
	n.record(kernel.Command{
		Op: kernel.RMSNormBack, M: uint32(m), N: uint32(n.Dim), Dst: g.norm, A: src, B: w.Value, C: g.normed,
		Params: [10]uint32{bits(n.Epsilon)},
	})
	n.addTo(g.x, g.norm, m, n.Dim)
	if w.Slope != (kernel.Operand{}) {
		n.addTo(w.Slope, row(g.norm, m, n.Dim), 1, n.Dim)
	}
}
