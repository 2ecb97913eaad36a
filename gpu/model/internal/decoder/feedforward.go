package decoder

import (
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
)

// addFeedForward returns x plus the output of a layer's feed-forward network or experts for their input h.
func (d *Decoder) addFeedForward(x, h tensor.Tensor, w *arch.Layer, router HostRouter) tensor.Tensor {
	switch {
	case d.spec.Experts == 0:
		return d.addResidual(x, d.hiddenLayer(h, &w.FeedForward), &w.Down, w.PostFFNNorm)
	case d.spec.ParallelExperts:
		return d.addDenseAndExperts(x, h, w, router)
	case d.spec.SharedExpert:
		x = d.addSharedExpert(x, h, w)
	}
	return d.addExperts(x, h, d.route(h, w), w, router)
}

// hiddenLayer returns the input of a feed-forward network's down projection.
func (d *Decoder) hiddenLayer(h tensor.Tensor, w *arch.FeedForward) tensor.Tensor {
	gate, up := d.Buffers.gate, d.Buffers.up
	d.projectAll(h, output{dst: &gate, w: &w.Gate}, output{dst: &up, w: &w.Up})
	return d.activate(gate, up)
}

// activate applies the model's gated activation function.
func (d *Decoder) activate(gate, up tensor.Tensor) tensor.Tensor {
	switch {
	case d.spec.GeGLU:
		return d.Ops.Mul(d.Ops.GELU(gate), up)
	case d.spec.ClampedExperts:
		return d.Ops.ClampedSwiGLU(gate, up, arch.SwiGLUAlpha, arch.SwiGLULimit)
	}
	return d.Ops.SwiGLU(gate, up)
}
