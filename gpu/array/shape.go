package array

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	host "idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/lazy"
)

// count checks a shape, and returns its number of elements.
func count(shape []int) int { return host.Count(shape) }

// replaced returns a shape that has the given lengths in the place of one axis.
func replaced(shape []int, axis int, lengths ...int) []int {
	return lazy.Replaced(shape, axis, lengths...)
}

// sequence returns the numbers from start up to end.
func sequence(start, end int) []int {
	numbers := make([]int, end-start)
	for i := range numbers {
		numbers[i] = start + i
	}
	return numbers
}

// Reshape returns the elements in another shape. One length may be -1, which stands for the rest.
func (a *Array) Reshape(shape ...int) *Array {
	return a.unaryWith(slices.Clone(shape), func(a *Array, shape []int) *Array {
		lengths := shape
		if i := slices.Index(shape, -1); i >= 0 {
			others := replaced(shape, i)
			if slices.ContainsFunc(others, func(n int) bool { return n <= 0 }) {
				abort.Errorf("cannot reshape %v to %v: beside -1, all lengths must be positive", a.shape(), shape)
			}
			lengths = replaced(shape, i, a.Size()/count(others))
		}
		if count(lengths) != a.Size() {
			abort.Errorf("cannot reshape %v to %v", a.shape(), shape)
		}
		return a.each(func(t *lazy.Tensor) *lazy.Tensor { return t.Reshape(lengths...) })
	})
}

// T reverses the axes.
func (a *Array) T() *Array { return a.Transpose() }

// Transpose returns the array whose axis i is axes[i] of a. Without axes, it reverses them.
func (a *Array) Transpose(axes ...int) *Array {
	axes = slices.Clone(axes)
	return a.unary(func(a *Array) *Array {
		order := a.axes(axes)
		if len(axes) == 0 {
			order = sequence(0, a.rank())
			slices.Reverse(order)
		}
		if len(order) != a.rank() {
			abort.Errorf("the axes %v are not all those of shape %v", axes, a.shape())
		}
		return a.each(func(t *lazy.Tensor) *lazy.Tensor { return t.Transpose(order...) })
	})
}

// MoveAxis moves one axis to another position.
func (a *Array) MoveAxis(from, to int) *Array {
	return a.then(func() *Array {
		others := replaced(sequence(0, a.rank()), a.axis(from))
		return a.Transpose(slices.Insert(others, a.axis(to), from)...)
	})
}

// ExpandDims inserts an axis of length 1. After a reduction, it has the effect of NumPy's keepdims.
func (a *Array) ExpandDims(axis int) *Array {
	return a.then(func() *Array { return a.Reshape(slices.Insert(a.Shape(), a.axisOf(axis, a.rank()+1), 1)...) })
}

// Squeeze removes an axis of length 1.
func (a *Array) Squeeze(axis int) *Array {
	return a.then(func() *Array {
		if a.shape()[a.axis(axis)] != 1 {
			abort.Errorf("axis %d of shape %v does not have length 1", axis, a.shape())
		}
		return a.Reshape(replaced(a.shape(), a.axis(axis))...)
	})
}

// BroadcastTo repeats a to fill a shape, without a copy.
func (a *Array) BroadcastTo(shape ...int) *Array {
	shape = slices.Clone(shape)
	return a.unary(func(a *Array) *Array {
		common := host.Broadcast(a.shape(), shape)
		if !slices.Equal(common, shape) {
			abort.Errorf("shape %v does not broadcast to %v", a.shape(), shape)
		}
		return a.each(func(t *lazy.Tensor) *lazy.Tensor { return t.Expand(common...) })
	})
}

// End is a position beyond the end of every axis.
const End = math.MaxInt32

// A margins holds a number for each end of an axis.
type margins struct{ axis, start, end int }

// Slice returns the positions from start up to end of one axis. As in Python, a negative position counts from the end,
// and one beyond the axis is clamped.
func (a *Array) Slice(axis, start, end int) *Array {
	return a.unaryWith(margins{axis, start, end}, func(a *Array, m margins) *Array {
		axis := a.axis(m.axis)
		stride := span{m.start, m.end, 1}.resolve(a.shape()[axis])
		return a.each(func(t *lazy.Tensor) *lazy.Tensor { return t.Slice(axis, stride) })
	})
}

// Flip reverses the order along an axis.
func (a *Array) Flip(axis int) *Array {
	return a.unary(func(a *Array) *Array {
		axis := a.axis(axis)
		return a.gather(axis, Full(a.shape()[axis]-1).Sub(Arange(a.shape()[axis])))
	})
}

// Roll moves the elements along an axis by shift positions. Those that leave at the end enter at the start.
func (a *Array) Roll(axis, shift int) *Array {
	return a.then(func() *Array {
		cut := -(shift % max(a.shape()[a.axis(axis)], 1))
		return Concat(axis, a.Slice(axis, cut, End), a.Slice(axis, 0, cut))
	})
}

// Pad adds zeros before and after the elements of an axis.
func (a *Array) Pad(axis, before, after int) *Array {
	return a.unaryWith(margins{axis, before, after}, func(a *Array, m margins) *Array {
		axis := a.axis(m.axis)
		padded := a.each(func(t *lazy.Tensor) *lazy.Tensor {
			zeros := func(n int) *lazy.Tensor { return graph().Zeros(t.DType(), replaced(t.Shape(), axis, n)...) }
			return lazy.Concat(axis, zeros(m.start), t, zeros(m.end))
		})
		padded.bounds = a.bounds.union(interval{})
		return padded
	})
}

func joined(arrays []*Array, join operation) *Array {
	return try(func() *Array {
		if len(arrays) == 0 {
			abort.Errorf("there are no arrays to join")
		}
		for _, a := range arrays {
			abort.On(a.failure())
		}
		describe := func() (operation, []*Array) { return join, nil }
		if needPreparing(arrays...) {
			return derive(describe, arrays...)
		}
		return join(arrays).derived(describe, arrays...)
	})
}

// Concat joins arrays along one of their axes.
func Concat(axis int, arrays ...*Array) *Array {
	return joined(arrays, func(arrays []*Array) *Array {
		first, axis := arrays[0].shape(), arrays[0].axis(axis)
		for _, a := range arrays {
			if a.rank() != len(first) || !slices.Equal(replaced(a.shape(), axis), replaced(first, axis)) {
				abort.Errorf("cannot join shapes %v and %v along axis %d", first, a.shape(), axis)
			}
		}
		return merge(func(parts []*lazy.Tensor) *lazy.Tensor { return lazy.Concat(axis, parts...) }, arrays...)
	})
}

// Stack joins arrays of one shape along a new axis.
func Stack(axis int, arrays ...*Array) *Array {
	return joined(arrays, func(arrays []*Array) *Array {
		for _, a := range arrays {
			if !slices.Equal(arrays[0].shape(), a.shape()) {
				abort.Errorf("cannot stack shapes %v and %v", arrays[0].shape(), a.shape())
			}
		}
		stacked := merge(func(parts []*lazy.Tensor) *lazy.Tensor { return lazy.Stack(parts...) }, arrays...)
		if axis == 0 {
			return stacked
		}
		return stacked.MoveAxis(0, axis)
	})
}
