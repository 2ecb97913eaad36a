package array

import (
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// Sort orders the elements along an axis, from the smallest to the largest and then NaN.
func (a *Array) Sort(axis int) *Array {
	return a.unary(func(a *Array) *Array { return a.sorted(axis, 0, a.shape()[a.axis(axis)]) })
}

// ArgSort returns the positions that Sort takes its elements from. Equal elements keep their order.
func (a *Array) ArgSort(axis int) *Array {
	return a.then(func() *Array { return a.sorted(axis, kernel.Positions, a.shape()[a.axis(axis)]) })
}

// TopK returns the k largest elements along an axis in descending order, and their positions, like torch.topk. NaN
// counts as the largest, and of equal elements the earlier comes first. For a small k, it is much faster than Sort.
func (a *Array) TopK(axis, k int) (values, positions *Array) {
	positions = a.then(func() *Array {
		if k < 0 || k > a.shape()[a.axis(axis)] {
			abort.Errorf("axis %d of shape %v does not have %d elements", axis, a.shape(), k)
		}
		return a.sorted(axis, kernel.Descending|kernel.Positions, k)
	})
	return a.unary((*Array).settled).TakeAlong(axis, positions), positions
}

// sorted returns the first k results of array_sort along an axis.
func (a *Array) sorted(axis int, flags uint16, k int) *Array {
	a.requireReal()
	x := a.settled().MoveAxis(axis, -1)
	result := x.re.Cast(x.re.DType().Register()).Sort(flags, k)
	if flags&kernel.Positions != 0 {
		return integers(Int64, result, between(0, max(x.Dim(-1)-1, 0))).MoveAxis(-1, axis)
	}
	return integers(x.dtype, result.Cast(x.re.DType()), x.bounds).MoveAxis(-1, axis)
}

// A Side says where SearchSorted puts a value among elements that equal it.
type Side string

// These are the sides. A string constant such as "left" can stand for each.
const (
	SideLeft  Side = "left"  // before them
	SideRight Side = "right" // after them
)

// SearchSorted returns the position at which each of some values would go into a, which is a sorted vector.
func (a *Array) SearchSorted(values *Array, side Side) *Array {
	return a.then(func() *Array {
		if a.rank() != 1 {
			abort.Errorf("the sorted array is a vector, not one of shape %v", a.shape())
		}
		if side != SideLeft && side != SideRight {
			abort.Errorf(`the side is "left" or "right", not %q`, side)
		}
		a.requireReal()
		values.requireReal()
		if a.Size() == 0 {
			return Full(0, values.shape()...).settled()
		}
		c := kernel.Command{Op: kernel.ArraySearch, N: uint32(values.Size()), L: uint32(a.Size())}
		if side == SideRight {
			c.Flags = kernel.AfterEqual
		}
		register := comparisonType(a, values).storageFor(a.bounds.union(values.bounds)).Register()
		search := lazy.Call{Command: c, Shape: values.shape()}
		positions := search.On(kernel.I32, a.re.Cast(register), values.re.Cast(register))
		return integers(Int64, positions, between(0, a.Size()))
	})
}
