package machine

import (
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// The methods in this file serve a caller that issues each operation once, outside Run, and keeps all its values on
// the device.

// Flush submits the queued commands. It does not wait for them.
func (m *Machine) Flush() {
	list := m.pending
	m.flush()
	m.pending = list[:0] // No trace keeps the list, so its memory serves the next one.
}

// Words returns so many words of device memory as a vector. Its elements are undefined, and may number 2^31 or more.
func (m *Machine) Words(n int) *Value {
	if m.folding {
		return m.wordsIn(storage{block: m.newBuffer(4 * uint64(n))}, n)
	}
	m.dropOutgrown(4 * uint64(n))
	return m.wordsIn(storage{block: m.arena.alloc(4 * uint64(n))}, n)
}

// Input is like Words, with the bytes of a file from the given offset on. The device must be an InputDevice. Unlike a
// weight, the memory is freed with its last reference.
func (m *Machine) Input(path string, offset uint64, n int) *Value {
	size := 4 * uint64(n)
	buffer, err := m.device.(InputDevice).FromInput(path, offset, size)
	abort.On(err)
	m.buffers = append(m.buffers, buffer)
	return m.wordsIn(storage{readOnly: true, block: block{buffer: buffer, size: size}}, n)
}

func (m *Machine) wordsIn(s storage, n int) *Value {
	s.len, s.heavy, s.variable = n, true, true
	return new(denseValue).init(array.Float32, []int{n}, m.newStorage(s), 0)
}

// Address returns the device address of the dense tensor v, to be passed to a host function. The caller must call Flush
// before that function reads the tensor.
func (m *Machine) Address(v *Value) kernel.Operand { return m.operand(v) }
