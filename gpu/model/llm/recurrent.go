package llm

import "idlemesh/gpu/model/internal/tensor"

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

// allocateStates allocates slots for the recurrent layers among the given number of layers from firstLayer on.
func (m *Model) allocateStates(alloc *tensor.Allocator, slots, layers int) {
	z, width := m.spec.Delta, 0
	for l := range layers {
		m.buf.stateColumns = append(m.buf.stateColumns, width)
		if m.isRecurrent(l) {
			width += m.convStateSize() + z.ValueDim()*z.Head
		}
	}
	if width > 0 {
		m.buf.states = alloc.New(slots, width)
	}
}

func (m *Model) convStateSize() int { return (m.spec.Delta.Taps - 1) * m.spec.Delta.ConvDim() }

// statesOf returns the first elements of the states that a chunk updates in layer l.
func (m *Model) statesOf(l int, c *Chunk) (convolution, heads tensor.Tensor) {
	convolution = m.buf.states.Row(int(c.State.To)).Reshape(1).Row(m.buf.stateColumns[l])
	return convolution, convolution.Row(m.convStateSize())
}

func (m *Model) isRecurrent(l int) bool { return m.spec.Attention[m.firstLayer+l].Recurrent }

// prepareStates puts the state before each chunk into the slot that the chunk will update.
func (m *Model) prepareStates(chunks ...Chunk) {
	states := m.buf.states
	for i := 0; i < len(chunks) && states.Exists(); i++ {
		slot := func(n int32) tensor.Tensor { return states.Row(int(n)).Reshape(m.spec.Delta.Head) }
		if c := &chunks[i]; c.Position == 0 {
			m.ops.Zero(slot(c.State.To))
		} else if c.State.From != c.State.To {
			m.ops.Copy(slot(c.State.To), slot(c.State.From))
		}
	}
}
