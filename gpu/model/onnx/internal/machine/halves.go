package machine

import (
	"encoding/binary"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx/internal/abort"
	"idlemesh/gpu/model/onnx/internal/array"
)

// With Machine.KeepsHalves, a large float16 or bfloat16 weight stays in its 16 bits on the device. An operator that
// needs it as float32 gets a copy in the arena, which lasts until the operator ends. Widening is exact, so no result
// changes.

const (
	minHalfLen = 1 << 16 // A smaller weight saves too little memory for a command at each use.
	// widenedRows is the number of rows among which get_rows divides a weight, so that all threads take part.
	widenedRows = 1 << 10
)

// halves is what a machine knows about its 16-bit weights.
type halves struct {
	copies   []widening    // of the current run; some may have been collected
	counting kernel.Buffer // the numbers of widenedRows rows, as int32
}

// A widening is a float32 copy of the elements of a weight from start on.
type widening struct {
	weight *storage
	start  int
	copy   *Value
}

func isHalf(t array.Type) bool { return t == array.Float16 || t == array.BFloat16 }

// halfWeight returns a 16-bit weight as a float32 value.
func halfWeight(w *Weight) *Value {
	n := array.Count(w.Shape)
	s := &storage{weight: w, constant: true, heavy: n >= heavyLen, half: n >= minHalfLen && n%kernel.Block == 0}
	return newValue(array.Float32, w.Shape, s)
}

// halfOperand returns the address of an element of a 16-bit weight, which it loads if necessary.
func (m *Machine) halfOperand(s *storage, element int) kernel.Operand {
	if s.block.buffer == 0 {
		s.block = m.loadBytes(s.weight, s.weight.Size())
	}
	o := kernel.Operand{Buffer: s.block.buffer, Type: kernel.BF16, Offset: 2 * uint64(element)}
	if s.weight.Type == array.Float16 {
		o.Type = kernel.F16
	}
	return o
}

// table returns the address of a dense table for get_rows, which reads 16-bit rows of whole blocks as they are.
func (m *Machine) table(v *Value, width int) kernel.Operand {
	if v.store.half && width%kernel.Block == 0 && v.offset%kernel.Block == 0 {
		return m.halfOperand(v.store, v.offset)
	}
	return m.operand(v)
}

// widened returns the address of the first element of v in a float32 copy of the part of its weight that v spans.
func (m *Machine) widened(v *Value) kernel.Operand {
	s, last := v.store, v.offset
	for i, n := range v.Shape {
		last += max(n-1, 0) * v.strides[i]
	}
	last = min(last, s.len-1) // An empty view may start after the end.
	first := min(v.offset, last)
	h := &m.halves
	h.copies = slices.DeleteFunc(h.copies, func(w widening) bool { return w.copy.store.block.buffer == 0 })
	i := slices.IndexFunc(h.copies, func(w widening) bool {
		return w.weight == s && w.start <= first && last < w.start+w.copy.Len()
	})
	if i < 0 {
		i = len(h.copies)
		h.copies = append(h.copies, m.widenBlocks(s, first/kernel.Block, last/kernel.Block+1))
	}
	return m.element(h.copies[i].copy, []int{first - h.copies[i].start}, []int{1})
}

// widenBlocks copies a range of a weight, which is given in blocks of kernel.Block elements.
func (m *Machine) widenBlocks(s *storage, start, end int) widening {
	n := (end - start) * kernel.Block
	w := widening{s, start * kernel.Block, m.Empty(array.Float32, n)}
	width := (end - start + widenedRows - 1) / widenedRows * kernel.Block
	for at := 0; at < n; {
		width = min(width, n-at)
		rows := (n - at) / width
		m.emit(kernel.Command{Op: kernel.GetRows, Dst: m.element(w.copy, []int{at}, []int{1}),
			A: m.halfOperand(s, w.start+at), B: m.counting(), M: uint32(rows), N: uint32(width), K: uint32(rows)})
		at += rows * width
	}
	return w
}

func (m *Machine) counting() kernel.Operand {
	if m.halves.counting == 0 {
		var numbers []byte
		for i := range uint32(widenedRows) {
			numbers = binary.LittleEndian.AppendUint32(numbers, i)
		}
		b := m.newBuffer(uint64(len(numbers))).buffer
		abort.On(m.device.Write(b, 0, numbers))
		m.halves.counting = b
	}
	return kernel.Operand{Buffer: m.halves.counting, Type: kernel.I32}
}
