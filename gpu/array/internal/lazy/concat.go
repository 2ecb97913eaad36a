package lazy

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
)

// Concat joins tensors along an axis. The result is row-major.
func Concat(axis int, parts ...*Tensor) *Tensor {
	g := parts[0].graph
	shape := slices.Clone(parts[0].Shape())
	for _, part := range parts[1:] {
		shape[axis] += part.Shape()[axis]
	}
	if isEmpty := func(t *Tensor) bool { return t.Len() == 0 }; slices.ContainsFunc(parts, isEmpty) {
		parts = slices.DeleteFunc(slices.Clone(parts), isEmpty)
	}
	switch {
	case len(parts) == 1:
		return parts[0]
	case array.Count(shape[:axis]) == 1:
		return g.joined(shape, parts)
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

// Stack joins tensors of one shape along a new first axis. The result is row-major.
func Stack(parts ...*Tensor) *Tensor {
	shape := make([]int, 1+len(parts[0].shape))
	shape[0] = len(parts)
	copy(shape[1:], parts[0].shape)
	return parts[0].graph.joined(shape, parts)
}

func (g *Graph) joined(shape []int, parts []*Tensor) *Tensor {
	t := g.newTensor(joined, shape)
	return g.add(t, t.len, parts)
}

// join computes a concatenation, whose inputs lie one after the other in the result's memory. An input that has not
// been computed yet is written straight into its part of the result, which saves a copy.
func (g *Graph) join(n *node) {
	m := g.machine
	out := m.Empty(array.Float32, n.shape...)
	g.setValue(n, out)
	start := 0
	for _, part := range n.inputs {
		mark := m.Mark()
		dst := m.Address(out)
		dst.Offset += wordBytes * uint64(start)
		switch {
		case part.value == nil && part.hasDenseOperands():
			c, cost := g.denseCommand(part)
			c.Dst = dst
			m.Queue(&c, cost)
		case part.isDense:
			m.CopyDense(dst, g.take(part), part.len)
		default:
			m.Store(out.Window(start, part.shape), g.take(part))
		}
		m.Collect(mark)
		start += part.len
	}
}
