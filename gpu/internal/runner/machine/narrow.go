package machine

import (
	"encoding/binary"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// With Machine.KeepsHalves, a large float16 or bfloat16 weight stays in its 16 bits on the device, and a weight in Q8_0
// always stays in its 8. An operator that needs such a narrow weight as float32 gets a copy in the arena, which lasts
// until the operator ends. Widening is exact, so no result changes.

const (
	minHalfLen = 1 << 16 // A smaller weight saves too little memory for a command at each use.
	// widenedRows is the number of rows among which get_rows divides a weight, so that all threads take part.
	widenedRows = 1 << 10
	// narrowUnit is the number of elements in the shortest range of a narrow weight that starts and ends at a word.
	narrowUnit = 2 * kernel.Block
)

// narrowWeights is what a machine knows about its narrow weights.
type narrowWeights struct {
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
	s := &storage{weight: w, constant: true, heavy: n >= heavyLen}
	if n >= minHalfLen && n%kernel.Block == 0 {
		s.narrow = halfType(w.Type)
	}
	return newValue(array.Float32, w.Shape, s)
}

func halfType(t array.Type) kernel.DType {
	if t == array.Float16 {
		return kernel.F16
	}
	return kernel.BF16
}

// Q80Weight returns the float32 constant whose blocks of Q8_0 are the bytes of a weight.
func (m *Machine) Q80Weight(bytes *Value, shape []int) *Value {
	w, n := bytes.store.weight, array.Count(shape)
	if w == nil || w.Type != array.Uint8 || w.elements != 0 || !bytes.IsDense() || bytes.Len() != bytes.store.len ||
		n == 0 || n%narrowUnit != 0 || bytes.Len() != kernel.Q80.Format().Size(n) {
		abort.Errorf("%v%v is not a whole weight with the Q8_0 blocks of shape %v", bytes.Type, bytes.Shape, shape)
	}
	own := *w
	own.elements = n
	return newValue(array.Float32, shape, &storage{weight: &own, constant: true, heavy: true, narrow: kernel.Q80})
}

// narrowOperand returns the address of a block of a narrow weight, which it loads if necessary.
func (m *Machine) narrowOperand(s *storage, element int) kernel.Operand {
	if s.block.buffer == 0 {
		s.block = m.loadBytes(s.weight, s.weight.Size())
	}
	return kernel.Operand{Buffer: s.block.buffer, Type: s.narrow, Offset: uint64(s.narrow.Format().Size(element))}
}

// table returns the address of a matrix for a kernel that reads narrow rows of whole blocks as they are.
func (m *Machine) table(v *Value, width int) kernel.Operand {
	if v.store.isNarrow() && width%kernel.Block == 0 && v.offset%narrowUnit == 0 {
		return m.narrowOperand(v.store, v.offset)
	}
	return m.operand(v)
}

// widened returns the address of the first element of v in a float32 copy of the part of its weight that v spans.
func (m *Machine) widened(v *Value) kernel.Operand {
	s := v.store
	first, last := v.span()
	h := &m.narrow
	h.copies = slices.DeleteFunc(h.copies, func(w widening) bool { return w.copy.store.block.buffer == 0 })
	i := slices.IndexFunc(h.copies, func(w widening) bool {
		return w.weight == s && w.start <= first && last < w.start+w.copy.Len()
	})
	if i < 0 {
		i = len(h.copies)
		start, end := first/narrowUnit*narrowUnit, (last/narrowUnit+1)*narrowUnit
		h.copies = append(h.copies, m.widenRange(s, start, min(end, s.len)))
	}
	return m.element(h.copies[i].copy, []int{first - h.copies[i].start}, []int{1})
}

// widenRange copies a range of a weight, which starts at a multiple of narrowUnit and ends with a block.
func (m *Machine) widenRange(s *storage, start, end int) widening {
	n := end - start
	w := widening{s, start, m.Empty(array.Float32, n)}
	width := ((n-1)/(widenedRows*narrowUnit) + 1) * narrowUnit
	for at := 0; at < n; {
		width = min(width, n-at)
		rows := (n - at) / width
		m.emit(kernel.Command{Op: kernel.GetRows, Dst: m.element(w.copy, []int{at}, []int{1}),
			A: m.narrowOperand(s, w.start+at), B: m.counting(), M: uint32(rows), N: uint32(width), K: uint32(rows)})
		at += rows * width
	}
	return w
}

// counting returns an operand that holds the int32 values from 0 to widenedRows-1, with which GetRows copies rows in
// order. It uploads them on first use.
func (m *Machine) counting() kernel.Operand {
	if m.narrow.counting == 0 {
		var numbers []byte
		for i := range uint32(widenedRows) {
			numbers = binary.LittleEndian.AppendUint32(numbers, i)
		}
		b := m.newBuffer(uint64(len(numbers))).buffer
		abort.On(m.device.Write(b, 0, numbers))
		m.narrow.counting = b
	}
	return kernel.Operand{Buffer: m.narrow.counting, Type: kernel.I32}
}
