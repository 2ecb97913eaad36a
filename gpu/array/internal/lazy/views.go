package lazy

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
)

// A Stride selects Count positions of an axis, which begin at Start and are a positive Step apart.
type Stride struct{ Start, Count, Step int }

// view adds a node that rearranges t, as a rule without a copy.
func (t *Tensor) view(shape []int, f func(m *machine.Machine, v *machine.Value) *machine.Value) *Tensor {
	if t.node.isConstant() {
		return t.graph.Full(t.node.op.constant, shape...)
	}
	compute := func(m *machine.Machine, in []*machine.Value) *machine.Value { return f(m, in[0]) }
	return t.graph.add(&node{shape: shape, compute: compute}, array.Count(shape), t)
}

// Reshape returns the elements in another shape.
func (t *Tensor) Reshape(shape ...int) *Tensor {
	if slices.Equal(shape, t.Shape()) {
		return t
	}
	return t.view(shape, func(m *machine.Machine, v *machine.Value) *machine.Value { return m.Reshape(v, shape...) })
}

// Expand broadcasts t to a shape.
func (t *Tensor) Expand(shape ...int) *Tensor {
	if slices.Equal(shape, t.Shape()) {
		return t
	}
	return t.view(shape, func(_ *machine.Machine, v *machine.Value) *machine.Value { return v.Expand(shape) })
}

// Transpose returns the tensor whose axis i is axes[i] of t.
func (t *Tensor) Transpose(axes ...int) *Tensor {
	if slices.IsSorted(axes) {
		return t
	}
	shape := layout(axes).permute(t.Shape())
	return t.view(shape, func(_ *machine.Machine, v *machine.Value) *machine.Value { return v.Transpose(axes...) })
}

// Slice selects positions of consecutive axes, from the given one on.
func (t *Tensor) Slice(axis int, strides ...Stride) *Tensor {
	shape := slices.Clone(t.Shape())
	for i, s := range strides {
		shape[axis+i] = s.Count
	}
	if slices.Equal(shape, t.Shape()) {
		return t
	}
	return t.view(shape, func(m *machine.Machine, v *machine.Value) *machine.Value {
		return detached(m, slice(v, axis, strides))
	})
}

// detached copies a view that is a tiny part of its memory. A program that keeps one element or one row of each step
// would otherwise keep every step.
func detached(m *machine.Machine, v *machine.Value) *machine.Value {
	const leastBytes, leastRatio = 32 << 10, 32
	if base, _ := v.Extent(); base.Bytes < max(leastBytes, leastRatio*4*v.Len()) {
		return v
	}
	order := layoutOf(v)
	return order.leave(m.Writable(order.enter(v)))
}

func slice(v *machine.Value, axis int, strides []Stride) *machine.Value {
	for i, s := range strides {
		v = v.Slice(axis+i, s.Start, s.Count, s.Step)
	}
	return v
}

// Range selects the positions from start up to end of one axis.
func (t *Tensor) Range(axis, start, end int) *Tensor {
	return t.Slice(axis, Stride{start, end - start, 1})
}

// Replace returns t with part in the place of t.Slice(0, strides...). It copies t only if that has another use.
func (t *Tensor) Replace(strides []Stride, part *Tensor) *Tensor {
	if part.Len() == 0 {
		return t
	}
	return t.graph.compute(t.Shape(), func(m *machine.Machine, in []*machine.Value) *machine.Value {
		order := layoutOf(in[0])
		out := order.leave(writable(m, order.enter(in[0]), in[1]))
		m.Store(order.enter(slice(out, 0, strides)), order.enter(in[1]))
		return out
	}, t, part)
}

// writable returns a dense tensor with the elements of v, which a kernel may change while it reads the other value.
func writable(m *machine.Machine, v, other *machine.Value) *machine.Value {
	if v.SharesMemory(other) {
		return m.Writable(v)
	}
	return m.Writable(v.Donate())
}

// Concat joins tensors along an axis. The result is row-major.
func Concat(axis int, parts ...*Tensor) *Tensor {
	g := parts[0].graph
	shape := slices.Clone(parts[0].Shape())
	for _, part := range parts[1:] {
		shape[axis] += part.Shape()[axis]
	}
	parts = slices.DeleteFunc(slices.Clone(parts), func(t *Tensor) bool { return t.Len() == 0 })
	if len(parts) == 1 {
		return parts[0]
	}
	return g.compute(shape, func(m *machine.Machine, in []*machine.Value) *machine.Value {
		out, start := m.Empty(array.Float32, shape...), 0
		for _, part := range in {
			mark := m.Mark()
			m.Store(out.Slice(axis, start, part.Dim(axis), 1), part)
			m.Collect(mark)
			start += part.Dim(axis)
		}
		return out
	}, parts...)
}
