// Package decoder is the forward pass of decoder-only language models.
//
// It is written once, against tensor.Ops. Inference records it on fixed buffers, and training on a tensor.Tape, which
// derives the backward pass. The callers differ only in their Sequences: a contiguous KV cache, a paged one, or buckets
// of whole sequences. Each row of a tensor is one token.
//
// This file has what all families share. A part that only one family has is in that family's file, and runs if the
// model has its weights or its arch.Family feature. A Decoder is not safe for concurrent use.
package decoder

import (
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
)

// A Decoder records forward passes of one model, or of the layers that a pipeline stage holds.
type Decoder struct {
	Ops     tensor.Ops
	Weights *arch.Weights
	// FirstLayer is the number that the first of the layers has in the whole model.
	FirstLayer int
	// Buffers says where results go. It stays zero for a tape, which places them itself.
	Buffers Buffers
	// SumOrder is the summation order of matmuls with 16-bit weights.
	SumOrder uint16
	// Adapted lists the rows of the pass that have a LoRA adapter.
	Adapted []AdaptedRows

	spec      *arch.Spec
	constants constants

	// These slices are reused, because allocation is slow in Wasm.
	projections []tensor.Projection
	adapters    []tensor.LoRA
}

// New returns a decoder that has uploaded its constants. The caller must check alloc.Err.
func New(s *arch.Spec, w *arch.Weights, ops tensor.Ops, alloc *tensor.Allocator) *Decoder {
	return &Decoder{Ops: ops, Weights: w, spec: s, constants: uploadConstants(s, alloc)}
}

// Sequences provides the operations in which tokens depend on each other, because it knows which sequence and position
// each row has. A layer is counted from Decoder.FirstLayer. As in tensor.Ops, a result may go to dst.
type Sequences interface {
	// Attend rotates the queries and keys, and returns the attention output of the last dst.Rows rows, which may be
	// none. The keys and values are absent if the layer shares those of another.
	Attend(layer int, dst, q, k, v tensor.Tensor, r tensor.Rotation, o tensor.AttentionOptions) tensor.Tensor
	// Convolve and DeltaRule are the two steps of linear attention that have a state.
	Convolve(layer int, dst, x, filter tensor.Tensor) tensor.Tensor
	DeltaRule(layer int, dst, qkv tensor.Tensor, gates tensor.DeltaGates) tensor.Tensor
}

// A Pass describes one run through the layers.
type Pass struct {
	Sequences Sequences
	// Tokens has the int32 ID of each row.
	Tokens tensor.Tensor
	// Outputs is the number of final rows for which the result of the model's last layer is needed. It must be 0, 1 or
	// the number of all rows.
	Outputs int
	// Router, if not nil, may group the tokens by expert in place of the device.
	Router HostRouter
	// Around, if not nil, is called to record each layer.
	Around func(layer int, record func() tensor.Tensor) tensor.Tensor

	layerInputs tensor.Tensor // see embedForLayers
}

// Embed returns the embeddings of some tokens, which start the residual stream.
func (d *Decoder) Embed(tokens tensor.Tensor) tensor.Tensor {
	x := d.Ops.Gather(d.Buffers.Hidden.Shaped(tokens.Rows, d.spec.Dim), d.Weights.Embedding, tokens)
	return d.scale(x, d.constants.embeddingScale)
}

// Forward returns the residual stream x after the decoder's layers.
func (d *Decoder) Forward(x tensor.Tensor, p Pass) tensor.Tensor {
	if d.Weights.PerLayer.Table.Exists() {
		p.layerInputs = d.embedForLayers(p.Tokens, x)
	}
	for l := range d.Weights.Layers {
		if p.Around == nil {
			x = d.layer(l, x, &p)
		} else {
			x = p.Around(l, func() tensor.Tensor { return d.layer(l, x, &p) })
		}
	}
	return x
}

// layer records one transformer block.
func (d *Decoder) layer(l int, x tensor.Tensor, p *Pass) tensor.Tensor {
	w, outputs := &d.Weights.Layers[l], x.Rows
	if d.FirstLayer+l == d.spec.Layers-1 {
		outputs = p.Outputs
	}
	attended := d.mixTokens(l, d.rmsNorm(x, w.AttnNorm), outputs, p.Sequences)
	if outputs == 0 {
		return x.Slice(0, 0)
	}
	x = d.lastRows(x, outputs)
	x = d.addResidual(x, attended, &w.Out, w.PostAttnNorm)
	x = d.addFeedForward(x, d.rmsNorm(x, w.FFNNorm), w, p.Router)
	if w.InputGate.Weight.Exists() {
		x = d.addLayerEmbedding(l, x, p.layerInputs, w)
	}
	if w.OutputScale.Exists() {
		x = d.scaleOutput(x, w.OutputScale)
	}
	return x
}

// mixTokens returns the output of a layer's attention, of whichever kind, for the last rows of h.
func (d *Decoder) mixTokens(l int, h tensor.Tensor, rows int, s Sequences) tensor.Tensor {
	if d.spec.Attention[d.FirstLayer+l].Recurrent {
		return d.linearAttention(l, h, s).Slice(h.Rows-rows, rows)
	}
	return d.attention(l, h, rows, s)
}

// lastRows moves the last n rows of x to its start.
func (d *Decoder) lastRows(x tensor.Tensor, n int) tensor.Tensor {
	if n == x.Rows {
		return x
	}
	return d.Ops.Copy(x.Slice(0, n), x.Slice(x.Rows-n, n))
}

// addResidual returns x + scale·norm(w(h)). Without a norm or a scale, the matmul accumulates into x directly.
func (d *Decoder) addResidual(x, h tensor.Tensor, w *arch.Linear, norm tensor.Tensor) tensor.Tensor {
	if !norm.Exists() && !d.constants.residualScale.Exists() {
		d.projectAll(h, output{dst: &x, w: w, accumulate: true})
		return x
	}
	branch := d.normalizeInPlace(d.project(d.Buffers.Branch, h, w), norm)
	return d.Ops.Add(x, d.scale(branch, d.constants.residualScale))
}

// FinalNorm normalizes rows of the residual stream for Logits. They go to Buffers.Normed, from row first on.
func (d *Decoder) FinalNorm(x tensor.Tensor, first int) tensor.Tensor {
	dst := d.Buffers.Normed.Row(first).Shaped(x.Rows, x.Cols)
	return d.Ops.RMSNorm(dst, x, d.Weights.OutputNorm, d.spec.Epsilon)
}

// Logits applies the language model head to the result of FinalNorm.
func (d *Decoder) Logits(h tensor.Tensor) tensor.Tensor {
	c := &d.constants
	logits := d.scale(d.project(d.Buffers.Logits, h, &d.Weights.LMHead), c.logitScale)
	if c.capIn.Exists() {
		logits = d.Ops.Sigmoid(d.Ops.MulRow(logits, c.capIn))
		logits = d.Ops.AddRow(d.Ops.MulRow(logits, c.capOut), c.capOffset)
	}
	return logits
}

// rmsNorm normalizes x into a buffer that the next rmsNorm or attention overwrites. Without a weight it returns x.
func (d *Decoder) rmsNorm(x, weight tensor.Tensor) tensor.Tensor {
	if !weight.Exists() {
		return x
	}
	return d.Ops.RMSNorm(d.Buffers.Normed.Shaped(x.Rows, x.Cols), x, weight, d.spec.Epsilon)
}

// normalizeInPlace applies an RMSNorm, if the model has it, to each part of x that is as wide as the weight.
func (d *Decoder) normalizeInPlace(x, weight tensor.Tensor) tensor.Tensor {
	if !weight.Exists() {
		return x
	}
	parts := x.Reshape(weight.Cols)
	return d.Ops.RMSNorm(parts, parts, weight, d.spec.Epsilon).Reshape(x.Cols)
}

// scale multiplies each row of x by the factors, if the model has them.
func (d *Decoder) scale(x, factors tensor.Tensor) tensor.Tensor {
	if !factors.Exists() {
		return x
	}
	return d.Ops.MulRow(x, factors)
}
