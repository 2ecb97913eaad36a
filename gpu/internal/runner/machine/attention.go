package machine

import (
	"math"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// SuitsFlash reports whether Flash can compute the attention of these operands on the tensor cores.
func (m *Machine) SuitsFlash(q, k, v *Value) bool {
	const mostKeys = 1 << 20
	head, queries := q.Dim(-1), q.Dim(-2)
	return m.TensorCores && (head == 64 || head == 128) && k.Dim(-1) == head && v.Dim(-1) == head &&
		queries >= kernel.FlashQueries/2 && k.Dim(-2) <= mostKeys && flashRows(k) >= min(queries, kernel.FlashQueries)
}

// flashRows returns how many queries of every head one command may have.
func flashRows(k *Value) int {
	return gpuCommandFLOP / (k.Len() / k.Dim(-1) * (4*k.Dim(-1) + kernel.ExpFLOP))
}

// Flash computes softmax(scale·q×kᵀ)×v with the attention kernel, which never stores the scores. Its sums have another
// order than those of two matmuls. The operands have the same batch axes, which all become heads of one sequence.
func (m *Machine) Flash(q, k, v *Value, scale float32) *Value {
	heads, queries, head := array.Count(q.Shape[:q.Rank()-2]), q.Dim(-2), q.Dim(-1)
	c := kernel.Command{Op: kernel.Attention, N: uint32(heads), K: uint32(head), L: uint32(heads),
		Params: [10]uint32{kernel.AttentionRows: uint32(k.Dim(-2)), kernel.AttentionScale: math.Float32bits(scale)}}
	q = q.Move(-2, 0)
	m.bind(&c, []*Value{q, k.Move(-2, 0), v.Move(-2, 0)})
	out, rows := m.Empty(q.Type, q.Shape...), flashRows(k)
	c.Dst = m.operand(out)
	if rows < queries {
		rows -= rows % kernel.FlashQueries
	}
	for at := 0; at < queries; at += rows {
		c.M = uint32(min(rows, queries-at))
		m.emit(c)
		size := 4 * uint64(rows*heads*head)
		c.A.Offset, c.Dst.Offset = c.A.Offset+size, c.Dst.Offset+size
	}
	return out.Move(0, -2)
}
