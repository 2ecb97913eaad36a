package lazy

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
)

// A Stride selects Count positions of an axis, which begin at Start and are a positive Step apart.
type Stride struct{ Start, Count, Step int }

// view adds a node that rearranges t, as a rule without a copy.
func (t *Tensor) view(shape []int, f computeFunc) *Tensor {
	if t.isConstant() {
		return t.graph.repeat(t.op, shape)
	}
	v := t.graph.newTensor(view, shape)
	v.compute = f
	return t.graph.add(v, v.len, []*Tensor{t})
}

// Reshape returns the elements in another shape.
func (t *Tensor) Reshape(shape ...int) *Tensor {
	if slices.Equal(shape, t.Shape()) {
		return t
	}
	return t.view(shape, func(m *machine.Machine, in []*machine.Value) *machine.Value {
		return m.Reshape(in[0], shape...)
	})
}

// Expand broadcasts t to a shape.
func (t *Tensor) Expand(shape ...int) *Tensor {
	if slices.Equal(shape, t.Shape()) {
		return t
	}
	return t.view(shape, func(_ *machine.Machine, in []*machine.Value) *machine.Value { return in[0].Expand(shape) })
}

// Transpose returns the tensor whose axis i is axes[i] of t.
func (t *Tensor) Transpose(axes ...int) *Tensor {
	if slices.IsSorted(axes) {
		return t
	}
	shape := layout(axes).permute(t.Shape())
	return t.view(shape, func(_ *machine.Machine, in []*machine.Value) *machine.Value { return in[0].Transpose(axes...) })
}

// Slice selects positions of consecutive axes, from the given one on.
func (t *Tensor) Slice(axis int, strides ...Stride) *Tensor {
	shape := slices.Clone(t.Shape())
	for i, s := range strides {
		shape[axis+i] = s.Count
	}
	return t.SliceAs(shape, axis, strides...)
}

// SliceAs selects positions of consecutive axes, from the given one on, and returns them in the given shape. It takes
// one node, whereas Slice and Reshape take two.
func (t *Tensor) SliceAs(shape []int, axis int, strides ...Stride) *Tensor {
	count := array.Count(shape)
	if count == t.len {
		return t.Reshape(shape...)
	}
	start, isWindow := window(t.shape, axis, strides, count)
	return t.view(shape, func(m *machine.Machine, in []*machine.Value) *machine.Value {
		if isWindow && in[0].IsDense() {
			return detached(m, in[0].Window(start, shape), count)
		}
		v := detached(m, slice(in[0], axis, strides), count)
		if slices.Equal(v.Shape, shape) {
			return v
		}
		return m.Reshape(v, shape...)
	})
}

// window returns the row-major position of a slice's first element, and whether all count of them are consecutive.
func window(shape []int, axis int, strides []Stride, count int) (start int, ok bool) {
	last := 0
	for i, n := range shape {
		s := Stride{0, n, 1}
		if i >= axis && i < axis+len(strides) {
			s = strides[i-axis]
		}
		start = start*n + s.Start
		last = last*n + s.Start + (s.Count-1)*s.Step
	}
	return start, last-start+1 == count
}

// detached returns the view v, or a copy of it if the view is a tiny part of its buffer. A program that keeps one row
// of each step would otherwise keep the whole buffer of every step. It also copies a view whose elements are not
// adjacent, such as a column, which every reader would otherwise have to gather.
func detached(m *machine.Machine, v *machine.Value, count int) *machine.Value {
	const leastLen, leastRatio = 8 << 10, 32
	if v.StorageLen() < max(leastLen, leastRatio*count) && !v.IsScattered() {
		return v
	}
	if v.IsDense() {
		out := m.Empty(array.Float32, v.Shape...)
		m.CopyDense(m.Address(out), v, count)
		return out
	}
	order := layoutOf(v)
	return order.leave(m.Writable(order.enter(v)))
}

func slice(v *machine.Value, axis int, strides []Stride) *machine.Value {
	for i, s := range strides {
		if s.Count < v.Shape[axis+i] {
			v = v.Slice(axis+i, s.Start, s.Count, s.Step)
		}
	}
	return v
}

// Range selects the positions from start up to end of one axis.
func (t *Tensor) Range(axis, start, end int) *Tensor {
	return t.Slice(axis, Stride{start, end - start, 1})
}

// Replace returns t with part in the place of t.Slice(0, strides...). It works in place unless t has another use.
func (t *Tensor) Replace(strides []Stride, part *Tensor) *Tensor {
	if part.Len() == 0 {
		return t
	}
	return t.graph.compute(t.Shape(), func(m *machine.Machine, in []*machine.Value) *machine.Value {
		if in[0].IsDense() {
			out := writable(m, in[0], in[1])
			m.Store(slice(out, 0, strides), in[1])
			return out
		}
		order := layoutOf(in[0])
		out := order.leave(writable(m, order.enter(in[0]), in[1]))
		m.Store(order.enter(slice(out, 0, strides)), order.enter(in[1]))
		return out
	}, t, part)
}

// writable returns a dense tensor with the elements of v, which a kernel may overwrite while it reads other. It reuses
// the memory of v only if other does not share that memory.
func writable(m *machine.Machine, v, other *machine.Value) *machine.Value {
	if v.SharesMemory(other) {
		return m.Writable(v)
	}
	return m.Writable(v.Donate())
}
