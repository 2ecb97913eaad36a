package decoder

import (
	"math"

	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
)

// This file has what Gemma 4 adds: a norm of the values, experts beside a dense network, per-layer embeddings, and a
// factor for each layer's output.

// normalizeValues normalizes each head of v without a weight. The keys serve as values if v is absent.
func (d *Decoder) normalizeValues(k, v tensor.Tensor, head int) tensor.Tensor {
	if !v.Exists() {
		v = k
	}
	heads := v.Reshape(head)
	return d.Ops.RMSNorm(d.Buffers.v.Shaped(heads.Rows, head), heads, tensor.Tensor{}, d.spec.Epsilon).Reshape(v.Cols)
}

// addDenseAndExperts returns x plus the output of the dense network for h, together with that of the experts. The
// router and the experts have their own norms of x.
func (d *Decoder) addDenseAndExperts(x, h tensor.Tensor, w *arch.Layer, router HostRouter) tensor.Tensor {
	b := &d.Buffers.routing
	dense := d.project(b.dense, d.hiddenLayer(h, &w.FeedForward), &w.Down)
	dense = d.normalizeInPlace(dense, w.Beside.DenseNorm)
	routing := d.route(d.rmsNorm(x, w.Beside.RouterNorm), w)
	mixed := d.Ops.Zero(b.mixed.Shaped(x.Rows, x.Cols))
	mixed = d.addExperts(mixed, d.rmsNorm(x, w.Beside.PreNorm), routing, w, router)
	both := d.Ops.Add(dense, d.normalizeInPlace(mixed, w.Beside.PostNorm))
	return d.Ops.Add(x, d.normalizeInPlace(both, w.PostFFNNorm))
}

// layerEmbeddingBuffers holds the state of the per-layer embeddings, with which each layer gets a further input for
// each token.
type layerEmbeddingBuffers struct {
	inputs, lookedUp tensor.Tensor // a row for each token, with the inputs of all layers
	gate, input      tensor.Tensor // of the current layer
}

func newLayerEmbeddingBuffers(s *arch.Spec, alloc *tensor.Allocator, n int) layerEmbeddingBuffers {
	width := s.LayerEmbedding
	return layerEmbeddingBuffers{
		inputs: alloc.New(n, s.Layers*width), lookedUp: alloc.New(n, s.Layers*width),
		gate: alloc.New(n, width), input: alloc.New(n, width),
	}
}

// layerEmbeddingScales holds rows that repeat a constant factor.
type layerEmbeddingScales struct{ table, projection, sum tensor.Tensor }

func uploadLayerEmbeddingScales(s *arch.Spec, alloc *tensor.Allocator) layerEmbeddingScales {
	all := s.Layers * s.LayerEmbedding
	return layerEmbeddingScales{
		table:      alloc.Repeat(math.Sqrt(float64(s.LayerEmbedding)), all),
		projection: alloc.Repeat(1/math.Sqrt(float64(s.Dim)), all),
		sum:        alloc.Repeat(1/math.Sqrt2, all),
	}
}

// embedForLayers returns the inputs of all layers, from the tokens and their embeddings x.
func (d *Decoder) embedForLayers(tokens, x tensor.Tensor) tensor.Tensor {
	b, w, scales := &d.Buffers.perLayer, &d.Weights.PerLayer, &d.constants.perLayer
	lookedUp := d.Ops.Gather(b.lookedUp.Shaped(x.Rows, w.Table.Cols), w.Table, tokens)
	lookedUp = d.Ops.MulRow(lookedUp, scales.table)
	projected := d.Ops.MulRow(d.project(b.inputs, x, &w.Projection), scales.projection)
	projected = d.normalizeInPlace(projected, w.Norm)
	return d.Ops.MulRow(d.Ops.Add(projected, lookedUp), scales.sum)
}

// addLayerEmbedding adds the input of layer l to x, through a gate that x controls. The rows of x are the last ones of
// the inputs.
func (d *Decoder) addLayerEmbedding(l int, x, inputs tensor.Tensor, w *arch.Layer) tensor.Tensor {
	b := &d.Buffers.perLayer
	gate := d.project(b.gate, x, &w.InputGate)
	input := d.Ops.CopyColumns(b.input.Shaped(gate.Rows, gate.Cols), inputs.Row(inputs.Rows-x.Rows), l*gate.Cols)
	return d.addResidual(x, d.activate(gate, input), &w.InputOut, w.PostInputNorm)
}

// scaleOutput multiplies x by the single element of factor.
func (d *Decoder) scaleOutput(x, factor tensor.Tensor) tensor.Tensor {
	all := x.Rows * x.Cols
	return d.Ops.Copy(x, d.Ops.ScaleRows(d.Buffers.Branch.Shaped(1, all), x.Reshape(all), factor))
}
