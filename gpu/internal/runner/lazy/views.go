package lazy

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// A Stride selects Count positions of an axis, which begin at Start and are a positive Step apart.
type Stride struct{ Start, Count, Step int }

// view adds a node that rearranges t, as a rule without a copy.
func (t *Tensor) view(shape []int, f computeFunc) *Tensor {
	if t.IsConstant() {
		return t.graph.repeat(t.dtype, t.op, shape)
	}
	v := t.graph.newTensor(view, t.dtype, shape)
	v.compute = f
	return t.graph.add(v, v.len, []*Tensor{t})
}

// Reshape returns the elements in another shape.
func (t *Tensor) Reshape(shape ...int) *Tensor {
	if slices.Equal(shape, t.Shape()) {
		return t
	}
	return t.view(shape, func(g *Graph, in []*value) *value { return g.reshape(in[0], shape) })
}

// Expand broadcasts t to a shape.
func (t *Tensor) Expand(shape ...int) *Tensor {
	if slices.Equal(shape, t.Shape()) {
		return t
	}
	return t.view(shape, func(_ *Graph, in []*value) *value { return in[0].expand(shape) })
}

// Transpose returns the tensor whose axis i is axes[i] of t.
func (t *Tensor) Transpose(axes ...int) *Tensor {
	if slices.IsSorted(axes) {
		return t
	}
	return t.view(layout(axes).permute(t.shape), func(_ *Graph, in []*value) *value { return in[0].transpose(axes) })
}

func (t *Tensor) swap(a, b int) *Tensor { return t.Transpose(swapped(len(t.shape), a, b)...) }

// swapped returns the transposition that exchanges two axes.
func swapped(rank, a, b int) layout {
	axes := make(layout, rank)
	for i := range axes {
		axes[i] = i
	}
	axes[a], axes[b] = b, a
	return axes
}

// Reinterpret returns the row-major bytes of t as the elements of another type and shape, which have no more bytes.
func (t *Tensor) Reinterpret(dtype kernel.DType, shape ...int) *Tensor {
	return t.graph.compute(dtype, shape, func(g *Graph, in []*value) *value {
		v := g.packed(in[0])
		if v.offset*v.dtype().ElementSize()%dtype.ElementSize() != 0 {
			v = g.copied(v)
		}
		result := v.window(0, shape)
		result.start.Type, result.offset = dtype, v.offset*v.dtype().ElementSize()/dtype.ElementSize()
		return result
	}, t)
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
	t = t.partlySorted(axis, strides)
	if count == t.len {
		return t.Reshape(shape...)
	}
	start, isWindow := window(t.shape, axis, strides, count)
	return t.view(shape, func(g *Graph, in []*value) *value {
		if isWindow && in[0].isDense() {
			return g.detached(in[0].window(start, shape))
		}
		v := g.detached(in[0].slice(axis, strides...))
		if slices.Equal(v.shape, shape) {
			return v
		}
		return g.reshape(v, shape)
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
func (g *Graph) detached(v *value) *value {
	const leastWords, leastRatio = 8 << 10, 32
	if v.memory.StorageLen() < max(leastWords, leastRatio*wordsFor(v.dtype(), v.len)) && !v.isScattered() {
		return v
	}
	if v.isDense() {
		return g.copied(v)
	}
	return g.copiedInLayout(v)
}

// Range selects the positions from start up to end of one axis.
func (t *Tensor) Range(axis, start, end int) *Tensor {
	return t.Slice(axis, Stride{start, end - start, 1})
}

// Replaced returns a shape that has the given lengths in the place of one axis.
func Replaced(shape []int, axis int, lengths ...int) []int {
	result := make([]int, len(shape)-1+len(lengths))
	copy(result, shape[:axis])
	copy(result[axis:], lengths)
	copy(result[axis+len(lengths):], shape[axis+1:])
	return result
}
