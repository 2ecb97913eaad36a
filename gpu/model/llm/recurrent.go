package llm

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

// StateSlots locate the recurrent state of a Chunk. A slot holds the state of all linear-attention layers after some
// tokens, and the caller assigns slots as it does pages.
type StateSlots struct {
	// From has the state before the chunk, and is ignored at position zero. To gets the state after the chunk. If the two
	// differ, From is copied before any chunk of the pass is computed, in the order of the chunks.
	From, To int32
}

// States returns the number of slots for recurrent state, which is zero for a model without linear attention. There are
// more slots than sequences, so that some can serve a prefix cache.
func (b *Batch) States() int {
	if !b.spec.LinearAttention {
		return 0
	}
	return b.Room.Texts + b.Room.Texts/4 + 2
}

// deltaBuffers holds the activations and the states of gated delta networks.
type deltaBuffers struct {
	projected, convolved tensor.Tensor // queries, keys and values
	gate, out            tensor.Tensor
	decay, beta          tensor.Tensor

	states  tensor.Tensor // a row for each slot
	columns []int         // where in such a row each layer has its convolution's state, followed by its heads' states
}

func (m *Model) newDeltaBuffers(alloc *tensor.Allocator) deltaBuffers {
	n, z := m.maxBatch, m.spec.Delta
	gates := alloc.New(2*n, z.ValueHeads)
	return deltaBuffers{
		projected: alloc.New(n, z.ConvDim()), convolved: alloc.New(n, z.ConvDim()),
		gate: alloc.New(n, z.ValueDim()), out: alloc.New(n, z.ValueDim()),
		decay: gates.Slice(0, n), beta: gates.Slice(n, n),
	}
}

// allocateStates allocates slots for the recurrent layers among the given number of layers from firstLayer on.
func (m *Model) allocateStates(alloc *tensor.Allocator, slots, layers int) {
	b, z, width := &m.buf.delta, m.spec.Delta, 0
	for l := range layers {
		if b.columns = append(b.columns, width); m.isRecurrent(l) {
			width += (z.Taps-1)*z.ConvDim() + z.ValueDim()*z.Head
		}
	}
	if width > 0 {
		b.states = alloc.New(slots, width)
	}
}

func (m *Model) isRecurrent(l int) bool { return m.spec.Attention[m.firstLayer+l].Recurrent }

// prepareStates puts the state before each chunk into the slot that the chunk will update.
func (m *Model) prepareStates(chunks ...Chunk) {
	states := m.buf.delta.states
	for i := 0; i < len(chunks) && states.Exists(); i++ {
		slot := func(n int32) tensor.Tensor { return states.Row(int(n)).Reshape(m.spec.Delta.Head) }
		if c := &chunks[i]; c.Position == 0 {
			m.ops.Zero(slot(c.State.To))
		} else if c.State.From != c.State.To {
			m.ops.Copy(slot(c.State.To), slot(c.State.From))
		}
	}
}

// linearAttention runs the gated delta network of layer l up to its output projection, and advances the chunks' states.
func (m *Model) linearAttention(l int, x tensor.Tensor, chunks ...Chunk) tensor.Tensor {
	w, b, z, n := &m.weights.Layers[l].Delta, &m.buf.delta, m.spec.Delta, x.Rows
	gate, out, decay, beta := b.gate.Slice(0, n), b.out.Slice(0, n), b.decay.Slice(0, n), b.beta.Slice(0, n)
	h := m.rmsNorm(x, m.weights.Layers[l].AttnNorm)
	m.project(b.projected.Slice(0, n), h, &w.QKV)
	m.project(gate, h, &w.Gate)
	m.project(decay, h, &w.Alpha)
	m.project(beta, h, &w.Beta)
	alpha, bias, rate := kernel.Load(0, 0), kernel.Load(1, 0), kernel.Load(2, 0)
	m.ops.Apply(alpha.Add(bias).Apply(kernel.Softplus).Mul(rate).Apply(kernel.Exp), decay, w.AlphaBias, w.Rate)
	m.ops.Sigmoid(beta)

	// A GPU runs consecutive commands of one kernel in one launch, so each kernel has its own loop.
	eachChunk := func(column int, record func(row, n int, state tensor.Tensor)) {
		row := 0
		for _, c := range chunks {
			record(row, len(c.Tokens), b.states.Row(int(c.State.To)).Reshape(1).Row(column))
			row += len(c.Tokens)
		}
	}
	eachChunk(b.columns[l], func(row, n int, state tensor.Tensor) {
		m.ops.CausalConv(b.convolved.Slice(row, n), b.projected.Slice(row, n), w.Conv, state)
	})
	eachChunk(b.columns[l]+(z.Taps-1)*z.ConvDim(), func(row, n int, state tensor.Tensor) {
		m.ops.DeltaRule(out.Slice(row, n), b.convolved.Slice(row, n), decay.Slice(row, n), beta.Slice(row, n), state)
	})
	m.normalizeInPlace(out, w.Norm)
	m.ops.SwiGLU(gate, out)
	return gate
}
