package llm

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

// weights holds the parameters of a model on the device.
type weights struct {
	embedding  tensor.Tensor
	layers     []layer
	outputNorm tensor.Tensor
	lmHead     linear
}

// A layer holds the weights of one transformer block.
type layer struct {
	attnNorm     tensor.Tensor
	q, k, v, out linear
	qNorm, kNorm tensor.Tensor // optional RMSNorm of each query and key head
	postAttnNorm tensor.Tensor // optional RMSNorm of the attention output

	ffnNorm     tensor.Tensor
	feedForward               // absent in a mixture of experts
	postFFNNorm tensor.Tensor // optional RMSNorm of the feed-forward output

	router  linear      // scores the experts, if the model has any
	experts feedForward // each weight holds the rows of all experts, one after another
}

// A feedForward is a gated feed-forward network.
type feedForward struct{ gate, up, down linear }

// A linear is a projection y = x·weightᵀ + bias, with one row of weight for each output.
type linear struct {
	weight tensor.Tensor
	bias   tensor.Tensor // optional; a column with one row for each output

	// An optional LoRA adapter adds loraScale · x·loraAᵀ·loraBᵀ.
	loraA, loraB tensor.Tensor
	loraScale    float64
}

// slice returns the part of the projection that computes outputs [first, first+n). It is used to split fused QKV and
// gate-up weights.
func (l linear) slice(first, n int) linear {
	l.weight = l.weight.Slice(first, n)
	if l.bias.Exists() {
		l.bias = l.bias.Slice(first, n)
	}
	return l
}

// hasHalves reports whether a projection of some layer has 16-bit weights.
func (w *weights) hasHalves() bool {
	for i := range w.layers {
		l := &w.layers[i]
		for _, p := range []*linear{
			&l.q, &l.k, &l.v, &l.out, &l.gate, &l.up, &l.down, &l.router, &l.experts.gate, &l.experts.up, &l.experts.down,
		} {
			if t := p.weight.Type; t == kernel.F16 || t == kernel.BF16 {
				return true
			}
		}
	}
	return false
}

// DecodeWeights returns the number of weights that a Model multiplies by for one token.
func (m *Model) DecodeWeights() float64 {
	perLayer := 2*m.qDim() + 2*m.kvDim() + 3*m.Hidden*max(m.activeExperts, 1)
	return float64(m.Dim) * (float64(m.Layers)*float64(perLayer) + float64(m.Vocab))
}
