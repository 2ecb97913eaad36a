package lazy

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
)

// A layout lists a tensor's axes from the outermost in memory to the innermost. Kernels work on row-major tensors, so
// an operation transposes its operands to a layout, and its result back. Both steps only make views.
type layout []int

// shortAxis is the length up to which an innermost axis wastes most of a CPU's vectors or a GPU's warps.
const shortAxis = 16

// layoutFor chooses the memory layout of a result. It takes the layout of an operand that has the result's shape, so
// that this operand needs no copy. If there is no such operand, the layout is row-major, except that short trailing
// axes move to the front.
func layoutFor(shape []int, operands ...*machine.Value) layout {
	for _, v := range operands {
		if v.Compact() == v {
			return v.Layout()
		}
	}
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
func layoutOf(v *machine.Value) layout { return layoutFor(v.Shape, v) }

// enter returns v with its axes in the order of the layout.
func (l layout) enter(v *machine.Value) *machine.Value {
	if slices.IsSorted(l) {
		return v
	}
	return v.Transpose(l...)
}

// leave undoes enter.
func (l layout) leave(v *machine.Value) *machine.Value {
	inverse := make(layout, len(l))
	for i, axis := range l {
		inverse[axis] = i
	}
	return inverse.enter(v)
}

// permute returns the shape that enter gives to a tensor.
func (l layout) permute(shape []int) []int {
	permuted := make([]int, len(l))
	for i, axis := range l {
		permuted[i] = shape[axis]
	}
	return permuted
}

// inLayout broadcasts the operands, and applies an elementwise function to them in the layout of its result.
func inLayout(operands []*machine.Value, f func([]*machine.Value) *machine.Value) *machine.Value {
	var shape []int
	for _, v := range operands {
		shape = array.Broadcast(shape, v.Shape)
	}
	views := make([]*machine.Value, len(operands))
	for i, v := range operands {
		views[i] = v.Expand(shape)
	}
	order := layoutFor(shape, views...)
	for i, v := range views {
		views[i] = order.enter(v)
	}
	return order.leave(f(views)).Expand(shape)
}
