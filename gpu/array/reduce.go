package array

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// Sum adds the elements along the given axes, or along all. It adds in blocks, so its error grows slowly with their
// number. Integers give 64 bits, and the sum of booleans is their count.
func (a *Array) Sum(axes ...int) *Array {
	return a.unaryWith(slices.Clone(axes), func(a *Array, axes []int) *Array {
		return a.reduce(kernel.Plus, a.dtype.accumulator(), axes)
	})
}

// Prod multiplies the elements along the given axes, or along all. Integers give 64 bits.
func (a *Array) Prod(axes ...int) *Array {
	axes = slices.Clone(axes)
	return a.unary(func(a *Array) *Array { return a.reduce(kernel.Times, a.dtype.accumulator(), axes) })
}

// accumulator returns the type of sums and products.
func (t DType) accumulator() DType {
	switch t.kind() {
	case boolKind, signedKind:
		return Int64
	case unsignedKind:
		return Uint64
	}
	return t
}

// Min returns the smallest element along the given axes, or along all. It is NaN if any element is.
func (a *Array) Min(axes ...int) *Array { return a.extremeAlong(kernel.Least, axes) }

// Max returns the largest element along the given axes, or along all. It is NaN if any element is.
func (a *Array) Max(axes ...int) *Array { return a.extremeAlong(kernel.Most, axes) }

func (a *Array) extremeAlong(f kernel.Function, axes []int) *Array {
	axes = slices.Clone(axes)
	return a.unary(func(a *Array) *Array {
		a.requireReal()
		for _, axis := range a.reducedAxes(axes) {
			if a.shape()[axis] == 0 {
				abort.Errorf("axis %d of shape %v is empty, so it has no extreme", axis, a.shape())
			}
		}
		return a.reduce(f, a.dtype, axes)
	})
}

// Any returns whether some element is nonzero along the given axes, or along all.
func (a *Array) Any(axes ...int) *Array {
	return a.then(func() *Array { return a.as(Bool).reduce(kernel.Most, Bool, axes) })
}

// anyHolds waits for the device to learn whether some element is nonzero.
func (a *Array) anyHolds() bool { return a.Any().readAs[uint8](0, 1)[0] != 0 }

// All returns whether every element is nonzero along the given axes, or along all.
func (a *Array) All(axes ...int) *Array { return a.Not().Any(axes...).Not() }

// Mean returns the average along the given axes, or along all. For integers, it gives float64.
func (a *Array) Mean(axes ...int) *Array {
	axes = slices.Clone(axes)
	return a.unary(func(a *Array) *Array {
		t := a.dtype
		if t.isWhole() {
			t = Float64
		}
		total := a.reduce(kernel.Plus, t, axes)
		return total.Div(a.Size() / max(total.Size(), 1))
	})
}

// Var returns the variance along the given axes, or along all. As in NumPy, it divides by the number of elements.
func (a *Array) Var(axes ...int) *Array {
	axes = slices.Clone(axes)
	return a.unary(func(a *Array) *Array {
		mean := a.Mean(axes...).Reshape(a.keptShape(axes)...)
		return a.Sub(mean).squaredNorm().Mean(axes...)
	})
}

// keptShape returns the shape of a reduction that keeps its axes with length 1.
func (a *Array) keptShape(axes []int) []int {
	kept := a.Shape()
	for _, axis := range a.reducedAxes(axes) {
		kept[axis] = 1
	}
	return kept
}

// Std returns the square root of Var.
func (a *Array) Std(axes ...int) *Array { return a.Var(axes...).Sqrt() }

// reducedAxes resolves the axes of a reduction, longest first, because reducing that axis shrinks the data most.
func (a *Array) reducedAxes(list []int) []int {
	axes, shape := a.axes(list), a.shape()
	if len(list) == 0 {
		axes = sequence(0, len(shape))
	}
	slices.Sort(axes)
	slices.Reverse(axes)
	slices.SortStableFunc(axes, func(i, j int) int { return shape[j] - shape[i] })
	return axes
}

// reduce folds the listed axes, or all if the list is empty, in the type t. It drops those axes from the shape.
func (a *Array) reduce(f kernel.Function, t DType, list []int) *Array {
	axes := a.reducedAxes(list)
	var shape []int
	for axis, n := range a.shape() {
		if !slices.Contains(axes, axis) {
			shape = append(shape, n)
		}
	}
	switch {
	case a.Size() == 0:
		return toArray(f == kernel.Times).as(t).BroadcastTo(shape...)
	case f == kernel.Times && !a.isReal():
		return a.settled().productInHalves(axes).Reshape(shape...)
	case !a.dtype.isWhole():
		a = a.settled()
	}
	bounds := a.bounds.folded(f, a.Size()/count(shape))
	register := t.storageFor(bounds).Register()
	result := a.each(func(part *lazy.Tensor) *lazy.Tensor {
		for _, axis := range axes {
			part = part.Reduce(f, axis, register)
		}
		return part.Cast(register).Reshape(shape...)
	})
	result.dtype, result.typing, result.bounds = t, typed, bounds.in(t)
	return result
}

// folded returns the bounds of the exact results of a reduction or a scan of n terms.
func (i interval) folded(f kernel.Function, n int) interval {
	switch {
	case f == kernel.Plus:
		return i.times(between(1, n))
	case f == kernel.Times && i.magnitude() <= 1:
		return interval{min(i.low, 0), 1}
	case f == kernel.Times:
		return Float64.limits()
	}
	return i
}

// productInHalves multiplies along some axes as a binary tree of elementwise operations.
func (a *Array) productInHalves(axes []int) *Array {
	for _, axis := range axes {
		for n := a.shape()[axis]; n > 1; n = a.shape()[axis] {
			products := a.Slice(axis, 0, n/2).Mul(a.Slice(axis, n/2, n/2*2))
			a = Concat(axis, products, a.Slice(axis, n/2*2, End))
		}
	}
	return a
}

// ArgMin returns the position of the first smallest element along an axis, or that of the first NaN.
func (a *Array) ArgMin(axis int) *Array { return a.firstPosition(a.Min(axis), axis) }

// ArgMax returns the position of the first largest element along an axis, or that of the first NaN.
func (a *Array) ArgMax(axis int) *Array { return a.firstPosition(a.Max(axis), axis) }

func (a *Array) firstPosition(extreme *Array, axis int) *Array {
	return extreme.then(func() *Array {
		axis := a.axis(axis)
		x := a.settled()
		found := x.Equal(extreme.ExpandDims(axis))
		if !x.dtype.isWhole() {
			found = found.Or(x.IsNaN())
		}
		return Where(found, a.positions(axis), a.shape()[axis]-1).Min(axis)
	})
}

// positions returns the positions along an axis, in a shape that broadcasts to that of a.
func (a *Array) positions(axis int) *Array {
	n := a.shape()[axis]
	return Arange(n).Reshape(replaced(slices.Repeat([]int{1}, a.rank()), axis, n)...)
}
