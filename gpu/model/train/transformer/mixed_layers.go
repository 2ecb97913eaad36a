package transformer

import (
	"math"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

// This file has the parts of a pass that only a model with arch.Family.MixedLayers needs. Their weights are frozen.

// A sharedKV holds the rotated keys and the values that later layers attend to as well, bucket after bucket, and the sum
// of those layers' gradients. It lies outside the activations, which recomputation overwrites.
type sharedKV struct{ values, gradient kernel.Operand }

// layerEmbeddings holds the weights and the tensors of the per-layer embeddings.
type layerEmbeddings struct {
	table, norm tensor.Tensor
	projection  matrix

	inputs, lookedUp kernel.Operand // a row for each token, with the inputs of all layers
	input, gated     kernel.Operand // of the current layer
}

func (n *Network) placeMixed(p *placer, t int) {
	kvDim, width, e := n.KVHeads*n.Head, n.spec.LayerEmbedding, &n.perLayer
	n.grad.rawV = p.first(t+1, kvDim)
	for i := range n.layers {
		if l := &n.layers[i]; l.shared != nil && l.k.exists() {
			*l.shared = sharedKV{p.next(t, 2*kvDim), p.next(t, 2*kvDim)}
		}
	}
	e.inputs, e.lookedUp = p.next(t, n.Layers*width), p.next(t, n.Layers*width)
	e.input, e.gated = p.next(t, width), p.next(t, width)
}

// shareKV stores a bucket's keys and values kv if the layer has computed them, and fetches them otherwise.
func (n *Network) shareKV(l *layer, b *bucket, kv kernel.Operand) {
	all := elementwise{n, b.slots(), 2 * l.KVHeads * l.Head}
	if stored := row(l.shared.values, b.firstSlot, all.columns); l.k.exists() {
		all.copy(stored, kv)
	} else {
		all.copy(kv, stored)
	}
}

// shareKVBackward passes the gradient of a bucket's keys and values to the layer that has computed them.
func (n *Network) shareKVBackward(l *layer, b *bucket, grad kernel.Operand) {
	columns := 2 * l.KVHeads * l.Head
	if sum := row(l.shared.gradient, b.firstSlot, columns); l.k.exists() {
		n.addTo(grad, sum, b.slots(), columns)
	} else {
		n.addTo(sum, grad, b.slots(), columns)
	}
}

func (n *Network) zeroSharedGradients(p *pass) {
	for i := range n.layers {
		if l := &n.layers[i]; l.shared != nil && l.k.exists() {
			n.zero(l.shared.gradient, p.slots, 2*l.KVHeads*l.Head)
		}
	}
}

// embedForLayers computes the inputs of all layers from the tokens and their embeddings x.
func (n *Network) embedForLayers(p *pass, x kernel.Operand) {
	e, all := &n.perLayer, elementwise{n, p.rows, n.Layers * n.spec.LayerEmbedding}
	n.gather(e.lookedUp, e.table.Operand, p.tokens, p.rows, all.columns, n.Vocab)
	all.scale(e.lookedUp, math.Sqrt(float64(n.spec.LayerEmbedding)))
	n.linear(nil, x, p.rows, output{e.inputs, &e.projection})
	all.scale(e.inputs, 1/math.Sqrt(float64(n.Dim)))
	n.outputNorm(e.inputs, e.inputs, e.norm, p.rows, all.columns)
	n.addTo(e.inputs, e.lookedUp, p.rows, all.columns)
	all.scale(e.inputs, 1/math.Sqrt2)
}

// gateByInput multiplies perLayer.gated by the layer's input.
func (n *Network) gateByInput(l *layer, m int) {
	e, all := &n.perLayer, elementwise{n, m, n.spec.LayerEmbedding}
	all.copy(e.input, row(e.inputs, l.number, all.columns)).Params[0] = uint32(n.Layers * all.columns)
	all.apply(kernel.Mul, e.gated, e.gated, e.input)
}

// finishMixed adds the layer's embedding to the result x of the feed-forward sublayer, and scales the sum.
func (n *Network) finishMixed(l *layer, x kernel.Operand, m int) {
	if e := &n.perLayer; l.inputGate.exists() {
		n.linear(l, x, m, output{l.rawGate, &l.inputGate})
		elementwise{n, m, n.spec.LayerEmbedding}.unary(kernel.GELUOf, e.gated, l.rawGate)
		n.gateByInput(l, m)
		n.linear(l, e.gated, m, output{l.rawInput, &l.inputOut})
		n.addResidual(n.grad.norm, l.rawInput, x, l.postInput, m)
		elementwise{n, m, n.Dim}.copy(x, n.grad.norm)
	}
	n.scaleOutput(l, x, m)
}

// finishMixedBackward backpropagates grad.x through finishMixed.
func (n *Network) finishMixedBackward(l *layer, m int) {
	e, g := &n.perLayer, &n.grad
	if n.scaleOutput(l, g.x, m); !l.inputGate.exists() {
		return
	}
	var unused kernel.Operand // Only a trainable projection needs its input.
	n.linearBackward(l, e.gated, unused, m, output{n.residualBackward(l.rawInput, l.postInput, m), &l.inputOut})
	n.gateByInput(l, m)
	elementwise{n, m, n.spec.LayerEmbedding}.unaryBackward(kernel.GELUOf, e.gated, l.rawGate)
	n.linearBackward(l, g.normed, unused, m, output{e.gated, &l.inputGate})
	n.addTo(g.x, g.normed, m, n.Dim)
}

// scaleOutput multiplies x by the layer's factor, if it has one. It overwrites grad.norm.
func (n *Network) scaleOutput(l *layer, x kernel.Operand, m int) {
	if all := (elementwise{n, m, n.Dim}); l.outputScale.Exists() {
		c := all.apply(kernel.Binary, n.grad.norm, x, l.outputScale.Operand)
		c.K, c.L, c.Params = 1, 1, [10]uint32{kernel.Times, uint32(n.Dim), 1}
		all.copy(x, n.grad.norm)
	}
}
