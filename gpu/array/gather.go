package array

import (
	"slices"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/internal/runner/abort"
)

// At is NumPy's a[index]. For example, a.At(i, "1:") is a[i, 1:], and a.At(a.Greater(0)) is a[a > 0].
func (a *Array) At(index ...Index) *Array {
	return a.then(func() *Array {
		var s selection
		s.resolve(a, index)
		if s.rows == nil {
			return s.view(a)
		}
		return s.picked().leave(s.table().enter(s.view(a)).takeRows(s.rows))
	})
}

// takeRows returns rows of a matrix. The result for a number that is out of range is unspecified.
func (a *Array) takeRows(numbers *Array) *Array {
	words := numbers.words()
	return a.each(func(t *lazy.Tensor) *lazy.Tensor { return t.Rows(words) })
}

// Take selects positions of one axis, which it replaces with the axes of the positions.
func (a *Array) Take(axis int, positions *Array) *Array {
	return a.then(func() *Array {
		index := slices.Repeat([]Index{Range(0, End)}, a.axis(axis))
		return a.At(append(index, positions.atLeast(Int32))...)
	})
}

// TakeAlong selects other positions of an axis in each row, such as those from ArgSort. It is NumPy's take_along_axis.
func (a *Array) TakeAlong(axis int, positions *Array) *Array {
	return a.then(func() *Array {
		if positions.rank() != a.rank() {
			abort.Errorf("positions of shape %v need as many axes as shape %v", positions.shape(), a.shape())
		}
		index := make([]Index, a.rank())
		for i := range index {
			index[i] = a.positions(i)
		}
		index[a.axis(axis)] = positions.atLeast(Int32)
		return a.At(index...)
	})
}

// Nonzero returns the row-major positions of the nonzero elements, like NumPy's flatnonzero. It waits for the device,
// because the length of its result depends on the elements.
func (a *Array) Nonzero() *Array {
	return a.then(func() *Array {
		mask := a.as(Bool).Reshape(a.Size())
		found := int(mask.Sum().readIntegers(0, 1)[0])
		return Arange(a.Size()).scatter(Where(mask, mask.CumSum(0).Sub(1), nowhere), found)
	})
}

// OneHot adds a last axis of length n, which is 1 at the position that an element names, and 0 elsewhere. The result is
// float32. An element outside 0 to n-1 gives only zeros, with a notice, because that differs from numpy.eye(n)[a].
func (a *Array) OneHot(n int) *Array {
	return a.then(func() *Array {
		isHot := a.ExpandDims(-1).Equal(Arange(n))
		abort.On(isHot.Err())
		isInRange := a.dtype == Int32 && interval{0, n - 1}.contains(a.bounds)
		if !isInRange && !hasNoticed(oneHotNotice) && (!a.dtype.isInteger() || isHot.Any(-1).Not().anyHolds()) {
			notice(oneHotNotice, "NumPy refuses a position that is no integer or out of range, and counts a negative "+
				"one from the end; here each one outside 0 to n-1 gives a row of zeros")
		}
		return isHot.as(Float32)
	})
}
