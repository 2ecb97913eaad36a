package array

import (
	"slices"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/array/internal/own"
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

type binaryFunc func(*Array, Operand) *Array

// A reduction is an associative operation such as a sum, in three forms: for the built-in reduce kernel, for the own
// kernels of wide types, and as an elementwise function of two arrays.
type reduction struct {
	function kernel.Function
	op       own.Op
	combine  binaryFunc
	identity Operand // is nil if an empty axis is an error
}

func sum() reduction     { return reduction{kernel.ReduceSum, own.Add, (*Array).Add, 0} }
func product() reduction { return reduction{kernel.ReduceProduct, own.Mul, (*Array).Mul, 1} }
func minimum() reduction { return reduction{kernel.ReduceMin, own.Min, (*Array).Minimum, nil} }
func maximum() reduction { return reduction{kernel.ReduceMax, own.Max, (*Array).Maximum, nil} }

// Sum adds the elements along the given axes, or along all. It adds in blocks, so its error grows slowly with their
// number. The sum of booleans is their count. A sum of int32 that does not fit in int32 is an error.
func (a *Array) Sum(axes ...int) *Array {
	return a.withoutOverflow(func(x *Array) *Array { return x.reduce(sum(), axes) })
}

// Prod multiplies the elements along the given axes, or along all.
func (a *Array) Prod(axes ...int) *Array {
	return a.withoutOverflow(func(x *Array) *Array { return x.reduce(product(), axes) })
}

// withoutOverflow applies a sum or product that NumPy would compute in 64 bits, and must not silently wrap in 32. If
// the bounds leave an overflow open, it waits for the device, and compares the result with the same operation on
// floats.
func (a *Array) withoutOverflow(operation func(*Array) *Array) *Array {
	x := a.atLeast(Int32)
	if x.dtype == Uint32 {
		x = x.AsType(Uint64)
	}
	result := operation(x).from(max(x.origin, fromDefault))
	if result.dtype != Int32 || result.bounds != anyInt32() {
		return result
	}
	return try(func() *Array {
		measured, hasWrapped := result.measure(operation(floats(x.rounded())).tensor())
		if hasWrapped {
			abort.Errorf("the result does not fit in int32; convert the array with Widen(array.Int64) or " +
				"AsType(array.Float32) first")
		}
		return measured
	})
}

// Min returns the smallest element along the given axes, or along all. It is NaN if any element is.
func (a *Array) Min(axes ...int) *Array { return a.reduce(minimum(), axes) }

// Max returns the largest element along the given axes, or along all. It is NaN if any element is.
func (a *Array) Max(axes ...int) *Array { return a.reduce(maximum(), axes) }

// Any returns whether some element is nonzero along the given axes, or along all.
func (a *Array) Any(axes ...int) *Array {
	either := reduction{kernel.ReduceMax, own.Max, (*Array).Or, false}
	return a.then(func() *Array { return a.as(Bool) }).reduce(either, axes)
}

// anyHolds waits for the device to learn whether some element is nonzero.
func (a *Array) anyHolds() bool { return a.Any().readBooleans(0, 1)[0] }

// All returns whether every element is nonzero along the given axes, or along all.
func (a *Array) All(axes ...int) *Array { return a.Not().Any(axes...).Not() }

// Mean returns the average along the given axes, or along all.
func (a *Array) Mean(axes ...int) *Array {
	if a.Err() == nil && a.hasLimbs() {
		return try(func() *Array {
			a.noticeRounding()
			pivot, deviations := a.centred(axes)
			return deviations.Mean(axes...).Add(pivot)
		})
	}
	total := a.atLeast(Float32).Sum(axes...)
	return total.Div(a.Size() / max(total.Size(), 1))
}

// Var returns the variance along the given axes, or along all. As in NumPy, it divides by the number of elements.
func (a *Array) Var(axes ...int) *Array {
	return a.then(func() *Array {
		x := a
		if a.dtype == Int32 {
			_, x = a.centred(axes)
		}
		return x.Sub(x.Mean(axes...).Reshape(a.keptShape(axes)...)).squaredNorm().Mean(axes...)
	})
}

// centred returns integers near the means of the integers a, and the deviations from them, both as floats. It subtracts
// before it rounds, because rounding large integers such as Unix times would lose their spread.
func (a *Array) centred(axes []int) (pivot, deviations *Array) {
	whole := truncate(floats(a.rounded()).Mean(axes...).tensor())
	return floats(whole.tensor()), floats(difference(a, whole.Reshape(a.keptShape(axes)...)))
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

// reduce applies r along the listed axes, or along all if the list is empty, and drops those axes from the shape.
func (a *Array) reduce(r reduction, list []int) *Array {
	return a.then(func() *Array {
		axes := a.reducedAxes(list)
		var shape []int
		for axis, n := range a.shape() {
			if !slices.Contains(axes, axis) {
				shape = append(shape, n)
			} else if n == 0 && r.identity == nil {
				abort.Errorf("axis %d of shape %v is empty, so it has no extreme", axis, a.shape())
			}
		}
		result := a
		for _, axis := range axes {
			result = r.along(result, axis)
		}
		return result.Reshape(shape...)
	})
}

// along reduces one axis to length 1.
func (r reduction) along(a *Array, axis int) *Array {
	n := a.shape()[axis]
	if n == 0 {
		return a.filled(r.identity, replaced(a.shape(), axis, 1)...)
	}
	if a.wide != nil {
		for a.shape()[axis] > 1 {
			a = a.fold(r.op, axis, false)
		}
		return a
	}
	bounds, kernelSuffices := a.bounds, len(a.parts) == 1
	switch r.function {
	case kernel.ReduceSum:
		bounds = bounds.times(interval{1, n})
		kernelSuffices = a.dtype != Int32 || bounds.isExact()
	case kernel.ReduceProduct:
		kernelSuffices = a.dtype == Float32
	}
	if !kernelSuffices {
		return r.inHalves(a.from(unchecked), axis).from(a.origin)
	}
	result := a.each(func(t *lazy.Tensor) *lazy.Tensor { return t.Reduce(r.function, axis) })
	result.bounds = bounds
	return result
}

// inHalves reduces an axis as a binary tree of elementwise operations.
func (r reduction) inHalves(a *Array, axis int) *Array {
	n := a.shape()[axis]
	if n == 1 {
		return a
	}
	half := n / 2
	result := r.inHalves(r.combine(a.Slice(axis, 0, half), a.Slice(axis, half, 2*half)), axis)
	if n%2 == 1 {
		return r.combine(result, a.Slice(axis, -1, End))
	}
	return result
}

// ArgMin returns the position of the first smallest element along an axis, or that of the first NaN.
func (a *Array) ArgMin(axis int) *Array { return a.firstPosition(a.Min(axis), axis) }

// ArgMax returns the position of the first largest element along an axis, or that of the first NaN.
func (a *Array) ArgMax(axis int) *Array { return a.firstPosition(a.Max(axis), axis) }

func (a *Array) firstPosition(extreme *Array, axis int) *Array {
	return extreme.then(func() *Array {
		axis := a.axis(axis)
		found := a.Equal(extreme.ExpandDims(axis)).Or(a.IsNaN())
		return Where(found, a.positions(axis), a.shape()[axis]-1).Min(axis)
	})
}

// positions returns the positions along an axis, in a shape that broadcasts to that of a.
func (a *Array) positions(axis int) *Array {
	n := a.shape()[axis]
	return Arange(n).Reshape(replaced(slices.Repeat([]int{1}, a.rank()), axis, n)...)
}
