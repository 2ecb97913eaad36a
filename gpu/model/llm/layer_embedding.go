package llm

import (
	"math"

	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
)

// layerEmbeddingBuffers holds the state of Gemma 4's per-layer embeddings, with which each layer gets a further input
// for each token.
type layerEmbeddingBuffers struct {
	inputs, lookedUp tensor.Tensor // a row for each token, with the inputs of all layers
	gate, input      tensor.Tensor // of the current layer
	// These rows repeat a constant factor.
	tableScale, projectionScale, sumScale tensor.Tensor
}

func (m *Model) newLayerEmbeddingBuffers(alloc *tensor.Allocator) layerEmbeddingBuffers {
	n, width := m.maxBatch, m.spec.LayerEmbedding
	all := m.Layers * width
	return layerEmbeddingBuffers{
		inputs: alloc.New(n, all), lookedUp: alloc.New(n, all), gate: alloc.New(n, width), input: alloc.New(n, width),
		tableScale:      alloc.Repeat(math.Sqrt(float64(width)), all),
		projectionScale: alloc.Repeat(1/math.Sqrt(float64(m.Dim)), all),
		sumScale:        alloc.Repeat(1/math.Sqrt2, all),
	}
}

// embedForLayers computes the layers' inputs from buf.tokens and their embeddings x, if the model has such inputs.
func (m *Model) embedForLayers(x tensor.Tensor) {
	b, w := &m.buf.perLayer, &m.weights.PerLayer
	if !w.Table.Exists() {
		return
	}
	inputs, lookedUp := b.inputs.Slice(0, x.Rows), b.lookedUp.Slice(0, x.Rows)
	m.ops.Gather(lookedUp, w.Table, m.buf.tokens)
	m.scale(lookedUp, b.tableScale)
	m.project(inputs, x, &w.Projection)
	m.scale(inputs, b.projectionScale)
	m.normalizeInPlace(inputs, w.Norm)
	m.ops.Add(inputs, lookedUp)
	m.scale(inputs, b.sumScale)
}

// addLayerEmbedding adds the input of layer l to x, through a gate that x controls.
func (m *Model) addLayerEmbedding(l int, x tensor.Tensor, w *arch.Layer) {
	b := &m.buf.perLayer
	gate, input := b.gate.Slice(0, x.Rows), b.input.Slice(0, x.Rows)
	m.project(gate, x, &w.InputGate)
	m.ops.CopyColumns(input, b.inputs, l*input.Cols)
	m.addResidual(x, m.applyGate(gate, input), &w.InputOut, w.PostInputNorm)
}
