package lazy

import "slices"

// A layout lists a tensor's axes from the outermost in memory to the innermost. Most kernels work on row-major tensors,
// so an operation transposes its operands to a layout, and its result back. Both steps only make views.
type layout []int

// shortAxis is the length up to which an innermost axis wastes most of a CPU's vectors or a GPU's warps.
const shortAxis = 16

// shortAxesFirst returns the layout for a result that follows no operand. It is row-major, except that short trailing
// axes move to the front.
func shortAxesFirst(shape []int) layout {
	end := len(shape)
	for end > 0 && shape[end-1] <= shortAxis {
		end--
	}
	order := make(layout, len(shape))
	for i := range order {
		order[i] = (end + i) % len(shape)
	}
	return order
}

// layoutOf returns the layout in which v is cheapest to read.
func layoutOf(v *value) layout {
	if v.distinct() < v.len {
		return shortAxesFirst(v.shape)
	}
	order := make(layout, len(v.shape))
	for i := range order {
		order[i] = i
	}
	if !v.isDense() {
		slices.SortStableFunc(order, func(a, b int) int { return v.strides[b] - v.strides[a] })
	}
	return order
}

// inverse returns the transposition that undoes l.
func (l layout) inverse() layout {
	inverse := make(layout, len(l))
	for i, axis := range l {
		inverse[axis] = i
	}
	return inverse
}

// permute returns lengths or strides in the order of the layout.
func (l layout) permute(all []int) []int {
	permuted := make([]int, len(l))
	for i, axis := range l {
		permuted[i] = all[axis]
	}
	return permuted
}

// inLayout packs v in its own layout, and calls f with that and the position of an axis in it. The result of f has the
// same layout.
func (g *Graph) inLayout(v *value, axis int, f func(packed *value, axis int) *value) *value {
	if v.isDense() {
		return f(g.packed(v), axis)
	}
	order := layoutOf(v)
	return f(g.packed(v.transpose(order)), slices.Index(order, axis)).transpose(order.inverse())
}
