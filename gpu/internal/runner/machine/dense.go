package machine

import (
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// The methods in this file are shortcuts for dense float32 tensors on the device, for use outside Run. They avoid
// allocations, because an operation on a small tensor takes the device only about a microsecond, and each allocation in
// a Wasm module costs a third of that.

// A denseValue holds a value and its strides in one allocation.
type denseValue struct {
	Value
	room [4]int
}

// init makes d a row-major view of s from offset on, and returns it. A small rank needs no allocation for the strides.
func (d *denseValue) init(t array.Type, shape []int, s *storage, offset int) *Value {
	d.Type = t
	d.Shape = shape
	d.store = s
	d.offset = offset
	if len(shape) > len(d.room) {
		d.strides = array.Strides(shape)
		return &d.Value
	}
	d.strides = d.room[:len(shape):len(shape)]
	for axis, n := len(shape)-1, 1; axis >= 0; axis-- {
		d.strides[axis] = n
		n *= shape[axis]
	}
	return &d.Value
}

// Window returns the view of consecutive elements of the dense tensor v, from the given one on. The caller guarantees
// that v has that many.
func (v *Value) Window(start int, shape []int) *Value {
	return new(denseValue).init(v.Type, shape, v.store, v.offset+start)
}

// StorageLen returns the number of elements in the memory that v keeps alive.
func (v *Value) StorageLen() int { return v.store.len }

// Reclaim reports whether a kernel may overwrite the dense tensor v, which has n elements, because nothing else refers
// to its memory. The value then stands for that kernel's result.
func (m *Machine) Reclaim(v *Value, n int) bool {
	s := v.store
	if s.refs > 0 || s.constant || s.readOnly || s.len != n {
		return false
	}
	s.bound = nil
	return true
}

// Queue queues a command that has its addresses already, and whose cost the caller knows. Only the device checks the
// command.
func (m *Machine) Queue(c *kernel.Command, cost kernel.Cost) {
	m.makeRoom(1, cost)
	m.pending = append(m.pending, *c)
}

// MatVec multiplies a matrix by a vector, neither of which is empty. The result has the given shape.
func (m *Machine) MatVec(a, x *Value, shape []int) *Value {
	a, x = m.Matrix(a), m.Dense(x)
	rows, depth := uint64(a.Shape[0]), uint64(a.Shape[1])
	out := m.Empty(a.Type, shape...)
	// The kernel computes the transposed product, because it is fastest for a single row.
	c := kernel.Command{Op: kernel.Gemm, Dst: m.operand(out), A: m.operand(x), B: m.operand(a),
		M: 1, N: uint32(rows), K: uint32(depth)}
	ld, transposed, _ := a.leadingDimension()
	c.Params[kernel.GemmLeadB] = uint32(ld)
	if !transposed {
		c.Flags = kernel.TransB
	}
	m.emit(c)
	return out
}
