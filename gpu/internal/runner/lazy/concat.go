package lazy

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
)

// Concat joins tensors of one type along an axis. The result is row-major.
func Concat(axis int, parts ...*Tensor) *Tensor {
	g, dtype := parts[0].graph, parts[0].dtype
	shape := slices.Clone(parts[0].Shape())
	for _, part := range parts[1:] {
		shape[axis] += part.Shape()[axis]
	}
	if isEmpty := func(t *Tensor) bool { return t.Len() == 0 }; slices.ContainsFunc(parts, isEmpty) {
		parts = slices.DeleteFunc(slices.Clone(parts), isEmpty)
	}
	if len(parts) == 1 {
		return parts[0]
	}
	t := g.newTensor(joined, dtype, shape)
	t.axis = axis
	return g.add(t, t.len, parts)
}

// Stack joins tensors of one type and shape along a new first axis. The result is row-major.
func Stack(parts ...*Tensor) *Tensor {
	shape := make([]int, 1+len(parts[0].shape))
	shape[0] = len(parts)
	copy(shape[1:], parts[0].shape)
	g := parts[0].graph
	t := g.newTensor(joined, parts[0].dtype, shape)
	return g.add(t, t.len, parts)
}

// join computes a concatenation. An input that has not been computed yet is written straight into its part of the
// result, which saves a copy.
func (g *Graph) join(n *node) {
	out := g.empty(n.dtype, n.shape)
	g.setValue(n, out)
	g.joinInto(out, n)
}

func (g *Graph) joinInto(out *value, n *node) {
	start, isInBlocks := 0, out.isDense() && array.Count(n.shape[:n.axis]) == 1
	for _, part := range n.inputs {
		mark := g.machine.Mark()
		if isInBlocks {
			g.computeInto(out.window(start, part.shape), part)
			start += part.len
		} else {
			length := part.len / (n.len / n.shape[n.axis])
			g.computeInto(out.slice(n.axis, Stride{start, length, 1}).reshaped(part.shape), part)
			start += length
		}
		g.machine.Collect(mark)
	}
}

// Replace returns t with part in the place of t.Slice(0, strides...). The part has the same type, and the shape of that
// slice with or without its axes of length 1. Replace works in place unless t has another use.
func (t *Tensor) Replace(strides []Stride, part *Tensor) *Tensor {
	if part.Len() == 0 {
		return t
	}
	shape, result := part.shape, t.graph.newTensor(replaced, t.dtype, t.shape)
	result.compute = func(_ *Graph, in []*value) *value { return in[0].slice(0, strides...).reshaped(shape) }
	return t.graph.add(result, part.len, []*Tensor{t, part})
}

// replace computes a node of Replace. A part that has not been computed yet is written straight to its place, unless it
// reads what that would overwrite.
func (g *Graph) replace(n *node) {
	whole, part := g.take(n.inputs[0]), n.inputs[1]
	g.machine.Retain(whole.memory) // No leaf of the part may take this memory for its result.
	placeIn := func(whole *value) *value { return n.compute(g, []*value{whole}) }
	var e *expression
	var computed *value
	if part.value == nil {
		e = g.prepare(part, placeIn(whole))
	} else {
		computed = g.take(part)
	}
	g.machine.Release(whole.memory)
	if !g.canOverwrite(whole) {
		whole = g.copiedInLayout(whole)
		if e != nil { // The copy has used the graph's expression.
			e.compile(part)
		}
	}
	g.setValue(n, whole)
	place := placeIn(whole)
	switch {
	case e != nil && e.canWriteTo(place):
		g.issue(e, place)
		return
	case e != nil:
		order := layoutOf(place)
		computed = g.empty(n.dtype, order.permute(part.shape)).transpose(order.inverse())
		g.issue(e, computed)
	case computed.sharesMemory(whole):
		computed = g.copiedInLayout(computed)
	}
	g.store(place, computed)
}

// copiedInLayout returns a copy without gaps, which has the layout of v.
func (g *Graph) copiedInLayout(v *value) *value {
	order := layoutOf(v)
	return g.copied(v.transpose(order)).transpose(order.inverse())
}
