package machine

import "idlemesh/gpu/kernel"

// A CPU prepacks a matmul's right operand only if that is a whole row-major buffer, whose width is a multiple of
// panelColumns and at most maxPrepackedColumns.
const panelColumns, maxPrepackedColumns = 16, 1 << 13

// prepackable returns b, or a row-major copy that replaces it on the device if it is a transposed weight.
//
// PyTorch's linear layers multiply by such weights, which a CPU transposes again for every matmul. For the few rows of
// a decoding step, that takes longer than the arithmetic.
func (m *Machine) prepackable(b *Value) *Value {
	s := b.store
	isWeight := s.weight != nil && s.heavy && !s.isNarrow() && b.Rank() == 2 && b.Len() == s.len
	if !m.Decodes || m.GPU || !isWeight || !b.Transpose(1, 0).IsDense() {
		return b
	}
	depth, columns := b.Dim(0), b.Dim(1)
	isLoaded := s.block.buffer != 0 // A copy would then double its memory.
	if s.transposed == nil && !isLoaded && columns%panelColumns == 0 && columns <= maxPrepackedColumns {
		loaded := m.loadWeight(s.weight)
		own := &storage{heavy: true, constant: true, refs: 1, block: m.newBuffer(4 * uint64(s.len))}
		s.transposed = newValue(b.Type, b.Shape, own)
		m.submit(kernel.Command{
			Op: kernel.Binary, Dst: m.operand(s.transposed), A: kernel.Operand{Buffer: loaded.buffer},
			B: m.operand(m.one), M: 1, N: 1, K: uint32(depth), L: uint32(columns),
			Params: [10]uint32{
				kernel.BinaryFunction:        kernel.Times,
				kernel.BinaryLastStrideA - 1: 1, kernel.BinaryLastStrideA: uint32(depth),
			},
		})
		m.freeBuffer(loaded.buffer)
	}
	if s.transposed == nil || s.transposed.Dim(0) != depth {
		return b
	}
	return s.transposed
}

func (m *Machine) dropTransposed(s *storage) {
	if s.transposed != nil {
		m.freeBuffer(s.transposed.store.block.buffer)
		s.transposed = nil
	}
}
