package llm

import (
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/lora"
)

// Adapt lets an adapter add to what the model's matrices make. It is for a model without one.
func (m *Model) Adapt(a *lora.Adapter) error {
	used := 0
	for i := range m.layers {
		l := &m.layers[i]
		for _, part := range []struct {
			name string
			w    *matrix
		}{{"attn_q", &l.q}, {"attn_k", &l.k}, {"attn_v", &l.v}, {"attn_output", &l.o}, {"ffn_gate", &l.gate}, {"ffn_up", &l.up}, {"ffn_down", &l.down}} {
			n, err := m.adapt(part.w, a, fmt.Sprintf("blk.%d.%s.weight.lora_", i, part.name))
			if err != nil {
				return fmt.Errorf("adapter: %w", err)
			}
			used += n
		}
	}
	if used != len(a.Tensors) {
		return fmt.Errorf("adapter: %w: %d of its tensors are for nothing that the model has", lora.ErrFormat, len(a.Tensors)-used)
	}
	m.single = nil
	var err error
	m.buf.low, err = m.dev.Alloc(uint64(4 * m.batch * a.Rank))
	return err
}

// adapt gives w the pair of tensors whose names begin so, and returns how many it found.
func (m *Model) adapt(w *matrix, a *lora.Adapter, name string) (int, error) {
	down, has := a.Tensors[name+"a"]
	up, both := a.Tensors[name+"b"]
	if !has && !both {
		return 0, nil
	}
	if down.Rows != a.Rank || up.Columns != a.Rank || down.Columns != int(w.in) || up.Rows != int(w.out) {
		return 0, fmt.Errorf("%w: %sa and b are %d by %d and %d by %d: not for this model, whose matrix is %d by %d",
			lora.ErrFormat, name, down.Rows, down.Columns, up.Rows, up.Columns, w.out, w.in)
	}
	var err error
	if w.down, err = m.put(down.Data); err != nil {
		return 0, err
	}
	if w.up, err = m.put(up.Data); err != nil {
		return 0, err
	}
	w.rank, w.scale = u(a.Rank), a.Alpha/float64(a.Rank)
	return 2, nil
}

// put takes numbers to the device.
func (m *Model) put(p []byte) (o kernel.Operand, err error) {
	if o.Buffer, err = m.dev.Alloc(uint64(len(p))); err != nil {
		return o, err
	}
	return o, m.dev.Write(o.Buffer, 0, p)
}
