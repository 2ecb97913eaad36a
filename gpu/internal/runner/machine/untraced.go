package machine

import (
	"slices"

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

// Input returns a dense float32 tensor with the bytes of a file from the given offset on. The device must be an
// InputDevice. Unlike a weight, the tensor is freed with its last reference.
func (m *Machine) Input(path string, offset uint64, shape []int) *Value {
	size := 4 * uint64(array.Count(shape))
	buffer, err := m.device.(InputDevice).FromInput(path, offset, size)
	abort.On(err)
	m.buffers = append(m.buffers, buffer)
	s := storage{heavy: true, variable: true, readOnly: true, block: block{buffer: buffer, size: size}}
	return newValue(array.Float32, shape, m.newStorage(s))
}

// Upload writes data to the dense tensor v, from the given element on.
func (m *Machine) Upload(v *Value, start int, data []byte) {
	m.flush()
	o := m.operand(v)
	abort.On(m.device.Write(o.Buffer, o.Offset+4*uint64(start), data))
}

// Download waits for the device, and reads the dense tensor v from the given element on.
func (m *Machine) Download(v *Value, start int, data []byte) {
	m.flush()
	o := m.operand(v)
	abort.On(m.device.Read(o.Buffer, o.Offset+4*uint64(start), data))
}

// Address returns the device address of the dense tensor v, to be passed to a host function. The caller must call Flush
// before that function reads the tensor.
func (m *Machine) Address(v *Value) kernel.Operand { return m.operand(v) }

// Emit queues a command whose operands Dst, A, B and C are the given values, which may be nil. The command decides
// whether their words are floats or integers. A value that the command writes must be dense.
func (m *Machine) Emit(c kernel.Command, operands ...*Value) {
	for i, v := range operands {
		if v != nil {
			address := m.operand(m.Dense(v))
			o := [...]*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C}[i]
			o.Buffer, o.Offset = address.Buffer, address.Offset
		}
	}
	m.emit(c)
}

// Store copies src to dst, which has the same shape and is a slice of a tensor from Empty or Writable.
func (m *Machine) Store(dst, src *Value) {
	if dst.IsDense() && src.IsDense() {
		m.CopyDense(m.operand(dst), src, src.Len())
		return
	}
	shape, strides := array.Coalesce(dst.Shape, dst.strides, src.strides)
	to, from := strides[0], strides[1]
	// The copy kernel needs a matrix with contiguous rows. The last axis forms the rows if it is contiguous, and
	// otherwise each row is one element.
	columns := 1
	if last := len(shape) - 1; to[last] == 1 {
		if from[last] != 1 {
			m.Store(dst, m.Dense(src))
			return
		}
		columns, shape[last] = shape[last], 1
	}
	c := kernel.Command{Op: kernel.Copy, M: uint32(slices.Max(shape)), N: uint32(columns)}
	if c.M > 1 {
		longest := slices.Index(shape, int(c.M))
		if from[longest] < columns {
			m.Store(dst, m.Dense(src))
			return
		}
		c.Params[kernel.CopyLeadDst] = uint32(to[longest])
		c.Params[kernel.CopyLeadA] = uint32(from[longest])
		shape[longest] = 1
	}
	for _, index := range array.Indices(shape) {
		c.Dst, c.A = m.element(dst, index, to), m.element(src, index, from)
		m.emit(c)
	}
}
