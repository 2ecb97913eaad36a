package array

import (
	"slices"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

type binaryFunc func(*Array, Operand) *Array

// A reduction is an associative operation, both as a function of the reduce kernel and on whole arrays.
type reduction struct {
	function kernel.Function
	combine  binaryFunc
	identity Operand // is nil if an empty axis is an error
}

func sum() reduction     { return reduction{kernel.ReduceSum, (*Array).Add, 0} }
func product() reduction { return reduction{kernel.ReduceProduct, (*Array).Mul, 1} }

// Sum adds the elements along the given axes, or along all. It adds in blocks, so its error grows slowly with their
// number. The sum of booleans is their count. A sum of integers that does not fit in int32 is an error.
func (a *Array) Sum(axes ...int) *Array {
	return a.withoutOverflow(func(x *Array) *Array { return x.reduce(sum(), axes) })
}

// Prod multiplies the elements along the given axes, or along all.
func (a *Array) Prod(axes ...int) *Array {
	return a.withoutOverflow(func(x *Array) *Array { return x.reduce(product(), axes) })
}

// withoutOverflow applies an operation whose integer result NumPy would widen to 64 bits. If the bounds leave open
// whether that has wrapped, it waits for the device, and compares it with the result in floats.
func (a *Array) withoutOverflow(operation func(*Array) *Array) *Array {
	result := operation(a.atLeast(Int32))
	if result.dtype != Int32 || result.bounds != anyInt32() {
		return result
	}
	return try(func() *Array {
		const halfAWrap = 1 << 31
		if operation(a.as(Float32)).Sub(result).Abs().Greater(halfAWrap).Any().readBooleans(0, 1)[0] {
			abort.Errorf("the result does not fit in int32; convert the array with AsType(array.Float32) first")
		}
		return result
	})
}

// Min returns the smallest element along the given axes, or along all. It is NaN if any element is.
func (a *Array) Min(axes ...int) *Array {
	return a.reduce(reduction{kernel.ReduceMin, (*Array).Minimum, nil}, axes)
}

// Max returns the largest element along the given axes, or along all. It is NaN if any element is.
func (a *Array) Max(axes ...int) *Array {
	return a.reduce(reduction{kernel.ReduceMax, (*Array).Maximum, nil}, axes)
}

// Any returns whether some element is nonzero along the given axes, or along all.
func (a *Array) Any(axes ...int) *Array {
	return a.then(func() *Array { return a.as(Bool) }).reduce(reduction{kernel.ReduceMax, (*Array).Or, false}, axes)
}

// All returns whether every element is nonzero along the given axes, or along all.
func (a *Array) All(axes ...int) *Array { return a.Not().Any(axes...).Not() }

// Mean returns the average along the given axes, or along all.
func (a *Array) Mean(axes ...int) *Array {
	total := a.atLeast(Float32).Sum(axes...)
	return total.Div(a.Size() / max(total.Size(), 1))
}

// Var returns the variance along the given axes, or along all. As in NumPy, it divides by the number of elements.
func (a *Array) Var(axes ...int) *Array {
	return a.then(func() *Array {
		kept := a.Shape()
		for _, axis := range a.reducedAxes(axes) {
			kept[axis] = 1
		}
		return a.Sub(a.Mean(axes...).Reshape(kept...)).squaredNorm().Mean(axes...)
	})
}

// Std returns the square root of Var.
func (a *Array) Std(axes ...int) *Array { return a.Var(axes...).Sqrt() }

func (a *Array) atLeast(t DType) *Array {
	return a.then(func() *Array { return a.as(max(t, a.dtype)) })
}

// reducedAxes resolves the axes of a reduction. The longest comes first, because it leaves the least to the others.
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
		return Full(r.identity, replaced(a.shape(), axis, 1)...).AsType(a.dtype)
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
		return r.inHalves(a, axis)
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

// CumSum returns the running sums along an axis.
func (a *Array) CumSum(axis int) *Array {
	return a.withoutOverflow(func(x *Array) *Array { return x.accumulate(sum(), axis) })
}

// CumProd returns the running products along an axis.
func (a *Array) CumProd(axis int) *Array {
	return a.withoutOverflow(func(x *Array) *Array { return x.accumulate(product(), axis) })
}

func (a *Array) accumulate(r reduction, axis int) *Array {
	x := a.MoveAxis(axis, 0)
	if x.Size() > 0 {
		x = try(func() *Array { return r.scan(x.Reshape(x.shape()[0], -1)) }).Reshape(x.Shape()...)
	}
	return x.MoveAxis(0, axis)
}

// scan accumulates the rows of a matrix. It scans all blocks of rows at once, then the blocks' totals, and combines
// both.
func (r reduction) scan(a *Array) *Array {
	const block = 16
	n, width := a.shape()[0], a.shape()[1]
	if n <= block {
		rows := []*Array{a.Slice(0, 0, 1)}
		for i := 1; i < n; i++ {
			rows = append(rows, r.combine(rows[i-1], a.Slice(0, i, i+1)))
		}
		return Concat(0, rows...)
	}
	blocks := ceilDiv(n, block)
	padded := a.Pad(0, 0, blocks*block-n).Reshape(blocks, block, width)
	inner := r.scan(padded.MoveAxis(1, 0).Reshape(block, -1))
	totals := r.scan(inner.At(-1).Reshape(blocks, width).Slice(0, 0, -1))
	before := Concat(0, Full(r.identity, 1, width), totals)
	result := r.combine(inner, before.Reshape(-1)).Reshape(block, blocks, width)
	return result.MoveAxis(0, 1).Reshape(-1, width).Slice(0, 0, n)
}
