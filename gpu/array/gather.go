package array

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// At is NumPy's a[index]. For example, a.At(i, "1:") is a[i, 1:], and a.At(a.Greater(0)) is a[a > 0].
func (a *Array) At(index ...Index) *Array {
	return a.then(func() *Array {
		selected := a.at(index)
		if a.dtype.isWide() {
			selected = a.guardedSelection(index, selected)
		}
		return selected.derived(func() (operation, []*Array) {
			return describeIndexed(func(x []*Array, index []Index) *Array { return x[0].at(index) }, index)
		}, a)
	})
}

func (a *Array) at(index []Index) *Array {
	var s selection
	s.resolve(a, index)
	view := s.view(a)
	switch {
	case s.rows == nil:
		return view
	case len(s.pickedAxes) == 1 && s.place == s.pickedAxes[0]:
		return view.gather(s.place, s.rows).Reshape(s.shape()...)
	}
	return s.picked().leave(s.table().enter(view).gather(0, s.rows))
}

// gather selects positions of an axis, in their row-major order. They must lie from minus its length up to its length.
func (a *Array) gather(axis int, positions *Array) *Array {
	numbers := positions.indices()
	return a.each(func(t *lazy.Tensor) *lazy.Tensor { return t.Gather(axis, numbers) })
}

// indices returns integers that fit in 32 bits in a type that the kernels take as positions.
func (a *Array) indices() *lazy.Tensor {
	abort.On(a.failure())
	if a.re.DType() == kernel.I64 {
		return a.re
	}
	return a.re.Cast(kernel.I32)
}

// asPositions converts booleans, which would otherwise be a mask.
func (a *Array) asPositions() *Array {
	if a.failure() == nil && a.dtype == Bool {
		return a.as(Int32)
	}
	return a
}

// Take selects positions of one axis, which it replaces with the axes of the positions.
func (a *Array) Take(axis int, positions *Array) *Array {
	return a.then(func() *Array {
		index := slices.Repeat([]Index{Range(0, End)}, a.axis(axis))
		return a.At(append(index, positions.asPositions())...)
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
		index[a.axis(axis)] = positions.asPositions()
		return a.At(index...)
	})
}

// Nonzero returns the row-major positions of the nonzero elements, like NumPy's flatnonzero. It waits for the device,
// because the length of its result depends on the elements.
func (a *Array) Nonzero() *Array {
	return a.then(func() *Array {
		mask := a.bare().as(Bool).Reshape(a.Size())
		found := int(mask.Sum().readAs[int64](0, 1)[0])
		// An element that is zero goes to a position beyond the result.
		places, all := Where(mask, mask.CumSum(0).Sub(1), found), Arange(a.Size()).ExpandDims(1)
		return Full(0, found, 1).scatter(0, places, all).Reshape(found).settled().guardedBy(a.maskGuard().ofPositions())
	})
}

// OneHot adds a last axis of length n, which is 1 at the position that an element names, and 0 elsewhere. It is NumPy's
// eye(n)[a], and gives Float32.
func (a *Array) OneHot(n int) *Array {
	oneHot := func(x []*Array) *Array {
		return x[0].checkedPositions(n).fromStart(n).ExpandDims(-1).Equal(Arange(count([]int{n}))).as(Float32)
	}
	return try(func() *Array { return derive(func() (operation, []*Array) { return oneHot, []*Array{a} }) })
}
