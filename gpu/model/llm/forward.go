package llm

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
)

// The methods in this file record the parts of a forward pass that Model and Batch share. Each row of a tensor is
// one token.

// embed looks up the embeddings of the first n tokens of buf.tokens, and returns them as the residual stream.
func (m *Model) embed(n int) tensor.Tensor {
	x := m.buf.hidden.Slice(0, n)
	m.ops.Gather(x, m.weights.Embedding, m.buf.tokens)
	m.scale(x, m.buf.embeddingScale)
	return x
}

// projectQKV computes the queries, keys and values of layer l. The chunks give the positions of the rows of x.
// The keys and values are absent if the layer shares those of another.
func (m *Model) projectQKV(l int, x tensor.Tensor, chunks ...Chunk) (q, k, v tensor.Tensor) {
	w, z := &m.weights.Layers[l], m.spec.Sizes[m.firstLayer+l]
	h := m.matmulInput(m.rmsNorm(x, w.AttnNorm))
	q = m.buf.q.Shaped(x.Rows, m.Heads*z.Head)
	projected := q
	if m.spec.GatedAttention {
		projected = m.buf.gatedQ.Slice(0, x.Rows)
	}
	if m.project(projected, h, &w.Q); w.K.Weight.Exists() {
		k, v = m.projectKV(h, w, z)
	}
	if m.spec.GatedAttention {
		m.ops.CopyColumns(q.Reshape(z.Head), projected.Reshape(2*z.Head), 0)
	}
	if w.Sinks.Exists() {
		m.ops.Copy(m.buf.sinks, w.Sinks)
	}
	m.normalizeInPlace(q, w.QNorm)
	m.normalizeInPlace(k, w.KNorm)
	if r := &m.buf.rotations[m.firstLayer+l]; r.Frequencies.Exists() {
		o := tensor.RoPEOptions{HeadDim: z.Head, Frequencies: r.Frequencies, Halves: m.Halves}
		// A GPU runs consecutive commands of this kernel in one launch.
		if m.applyRoPE(q, chunks, o); k.Exists() {
			m.applyRoPE(k, chunks, o)
		}
		m.scale(q.Reshape(z.Head), r.QueryScale)
	}
	return q, k, v
}

func (m *Model) projectKV(h tensor.Tensor, w *arch.Layer, z arch.Sizes) (k, v tensor.Tensor) {
	k, v = m.buf.k.Shaped(h.Rows, z.KVHeads*z.Head), m.buf.v.Shaped(h.Rows, z.KVHeads*z.Head)
	values := k
	if m.project(k, h, &w.K); w.V.Weight.Exists() {
		m.project(v, h, &w.V)
		values = v
	}
	if m.spec.MixedLayers {
		m.ops.RMSNorm(v.Reshape(z.Head), values, tensor.Tensor{}, m.Epsilon)
	}
	return k, v
}

// gateAttention applies the gates from projectQKV, if the model has them, to the attention output of the tokens from
// firstRow on. It overwrites the queries.
func (m *Model) gateAttention(attended tensor.Tensor, firstRow int) tensor.Tensor {
	if m.spec.GatedAttention {
		gates := m.buf.q.Slice(0, attended.Rows)
		m.ops.CopyColumns(gates.Reshape(m.Head), m.buf.gatedQ.Slice(firstRow, gates.Rows).Reshape(2*m.Head), m.Head)
		m.ops.Apply(kernel.Load(0, 0).Mul(kernel.Load(1, 0).Apply(kernel.Sigmoid)), attended, gates, tensor.Tensor{})
	}
	return attended
}

// finishLayer adds the projected attention output of layer l to x, and then the output of its feed-forward network.
// A mixture of experts calls flush to run the recorded commands if it must read the router's choice.
func (m *Model) finishLayer(l int, x, attended tensor.Tensor, flush func() error) (err error) {
	w := &m.weights.Layers[l]
	m.addResidual(x, attended, &w.Out, w.PostAttnNorm)
	switch h := m.rmsNorm(x, w.FFNNorm); {
	case m.spec.Experts == 0:
		m.addResidual(x, m.gatedActivation(h, &w.FeedForward), &w.Down, w.PostFFNNorm)
	case m.spec.MixedLayers:
		err = m.addDenseAndExperts(x, h, w, flush)
	default:
		m.addSharedExpert(x, h, w)
		m.route(h, w)
		err = m.addExperts(x, h, w, flush)
	}
	if w.InputGate.Weight.Exists() {
		m.addLayerEmbedding(l, x, w)
	}
	if w.OutputScale.Exists() {
		scaled := m.buf.branch.Shaped(1, x.Rows*x.Cols)
		m.ops.ScaleRows(scaled, x.Reshape(scaled.Cols), w.OutputScale)
		m.ops.Copy(x, scaled)
	}
	return err
}

// gatedActivation computes the hidden layer of the feed-forward network.
func (m *Model) gatedActivation(h tensor.Tensor, w *arch.FeedForward) tensor.Tensor {
	gate, up := m.buf.gate.Shaped(h.Rows, w.Up.Weight.Rows), m.buf.up.Shaped(h.Rows, w.Up.Weight.Rows)
	h = m.matmulInput(h)
	m.project(gate, h, &w.Gate)
	m.project(up, h, &w.Up)
	return m.applyGate(gate, up)
}

func (m *Model) applyGate(gate, up tensor.Tensor) tensor.Tensor {
	switch {
	case m.spec.GeGLU:
		m.ops.GELU(gate)
		m.ops.Mul(gate, up)
	case m.spec.ClampedExperts:
		m.ops.Apply(clampedSwiGLU, gate, up, tensor.Tensor{})
	default:
		m.ops.SwiGLU(gate, up)
	}
	return gate
}

// computeLogits applies the language model head to normalized hidden states.
func (m *Model) computeLogits(h tensor.Tensor) tensor.Tensor {
	logits := m.buf.logits.Slice(0, h.Rows)
	m.project(logits, m.matmulInput(h), &m.weights.LMHead)
	m.scale(logits, m.buf.logitScale)
	if m.buf.capIn.Exists() {
		m.ops.MulRow(logits, m.buf.capIn)
		m.ops.Sigmoid(logits)
		m.ops.MulRow(logits, m.buf.capOut)
		m.ops.AddRow(logits, m.buf.capOffset)
	}
	return logits
}

// rmsNorm normalizes x into a buffer that the next rmsNorm or attention overwrites. Without a weight it returns x.
func (m *Model) rmsNorm(x, weight tensor.Tensor) tensor.Tensor {
	if !weight.Exists() {
		return x
	}
	h := m.buf.normed.Slice(0, x.Rows)
	m.ops.RMSNorm(h, x, weight, m.Epsilon)
	return h
}

// normalizeInPlace applies an RMSNorm, if the model has it, to each part of x that is as wide as the weight.
func (m *Model) normalizeInPlace(x, weight tensor.Tensor) {
	if weight.Exists() {
		parts := x.Reshape(weight.Cols)
		m.ops.RMSNorm(parts, parts, weight, m.Epsilon)
	}
}

// scale multiplies each row of x by the factors, if the model has them.
func (m *Model) scale(x, factors tensor.Tensor) {
	if factors.Exists() {
		m.ops.MulRow(x, factors)
	}
}

func (m *Model) applyRoPE(x tensor.Tensor, chunks []Chunk, o tensor.RoPEOptions) {
	row := 0
	for _, c := range chunks {
		m.rotateChunk(x.Slice(row, len(c.Tokens)), c, o)
		row += len(c.Tokens)
	}
}

func (m *Model) attentionOptions(l int) tensor.AttentionOptions {
	s, z := m.spec, m.spec.Sizes[m.firstLayer+l]
	return tensor.AttentionOptions{
		HeadDim: z.Head, KVHeads: z.KVHeads, Scale: s.AttnScale, Window: s.Attention[m.firstLayer+l].Window,
		SoftCap: s.AttnSoftCap, Sinks: m.buf.sinks,
	}
}

// addResidual computes x += scale·norm(w(h)). Without a norm or a scale, the matmul accumulates into x directly.
func (m *Model) addResidual(x, h tensor.Tensor, w *arch.Linear, norm tensor.Tensor) {
	h = m.matmulInput(h)
	if !norm.Exists() && !m.buf.residualScale.Exists() {
		m.matmul(x, h, w, true)
		return
	}
	branch := m.buf.branch.Slice(0, x.Rows)
	m.project(branch, h, w)
	m.normalizeInPlace(branch, norm)
	m.scale(branch, m.buf.residualScale)
	m.ops.Add(x, branch)
}

// matmulInput prepares x for one or more projections. Quantized llama2.c weights need a Q8 copy of it.
func (m *Model) matmulInput(x tensor.Tensor) tensor.Tensor {
	if m.Group > 0 {
		m.ops.Quantize(m.quantizedCopy(x), x)
	}
	return x
}

func (m *Model) quantizedCopy(x tensor.Tensor) tensor.Tensor {
	return tensor.New(m.buf.quantized, x.Rows, x.Cols).As(kernel.Q8)
}

// project computes dst = w(x), where x is the latest result of matmulInput.
func (m *Model) project(dst, x tensor.Tensor, w *arch.Linear) { m.matmul(dst, x, w, false) }

func (m *Model) matmul(dst, x tensor.Tensor, w *arch.Linear, accumulate bool) {
	input := x
	if m.Group > 0 {
		input = m.quantizedCopy(x)
	}
	m.ops.MatMul(dst, input, w.Weight, tensor.MatMulOptions{Bias: w.Bias, Accumulate: accumulate, Order: m.sumOrder})
	m.applyAdapters(dst, x, w)
}
