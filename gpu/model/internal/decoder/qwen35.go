package decoder

import (
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
)

// This file has what Qwen 3.5 adds: linear attention, gates on full attention, and a shared expert.

// deltaBuffers holds the activations of a gated delta network.
type deltaBuffers struct {
	projected, convolved tensor.Tensor // queries, keys and values
	gate, out            tensor.Tensor
	alpha, beta          tensor.Tensor // in one buffer, as the kernel wants them
}

func newDeltaBuffers(z arch.DeltaSizes, alloc *tensor.Allocator, n int) deltaBuffers {
	gates := alloc.New(2*n, z.ValueHeads)
	return deltaBuffers{
		projected: alloc.New(n, z.ConvDim()), convolved: alloc.New(n, z.ConvDim()),
		gate: alloc.New(n, z.ValueDim()), out: alloc.New(n, z.ValueDim()),
		alpha: gates.Slice(0, n), beta: gates.Slice(n, n),
	}
}

// linearAttention returns the output of a layer's gated delta network, before its projection.
func (d *Decoder) linearAttention(l int, h tensor.Tensor, s Sequences) tensor.Tensor {
	w, b := &d.Weights.Layers[l].Delta, &d.Buffers.delta
	qkv, gate := b.projected, b.gate
	gates := tensor.DeltaGates{Alpha: b.alpha, Beta: b.beta, Bias: w.AlphaBias, Rate: w.Rate}
	d.projectAll(h, output{dst: &qkv, w: &w.QKV}, output{dst: &gate, w: &w.Gate},
		output{dst: &gates.Alpha, w: &w.Alpha}, output{dst: &gates.Beta, w: &w.Beta})
	qkv = s.Convolve(l, b.convolved.Shaped(qkv.Rows, qkv.Cols), qkv, w.Conv)
	out := s.DeltaRule(l, b.out.Shaped(gate.Rows, gate.Cols), qkv, gates)
	return d.Ops.SwiGLU(gate, d.normalizeInPlace(out, w.Norm))
}

// With arch.Family.GatedAttention, the query projection gives each head these two halves.
const (
	queryHalf = iota
	gateHalf
)

// halfOfEachHead returns the queries or the gates of such a projection. Both go to the same buffer.
func (d *Decoder) halfOfEachHead(projected tensor.Tensor, half int) tensor.Tensor {
	head := d.spec.Head
	both := projected.Reshape(2 * head)
	return d.Ops.CopyColumns(d.Buffers.q.Shaped(both.Rows, head), both, half*head).Reshape(projected.Cols / 2)
}

// addSharedExpert returns x plus the gated output of the expert that every token has.
func (d *Decoder) addSharedExpert(x, h tensor.Tensor, w *arch.Layer) tensor.Tensor {
	b := &d.Buffers.routing
	out := d.project(d.Buffers.Branch, d.hiddenLayer(h, &w.FeedForward), &w.Down)
	gate := d.Ops.Sigmoid(d.project(b.shares, h, &w.SharedGate))
	return d.Ops.Add(x, d.Ops.ScaleRows(b.inputs.Shaped(x.Rows, x.Cols), out, gate))
}
