package array

import (
	"slices"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/internal/runner/abort"
)

// With returns the array that NumPy's a[index] = value would leave, and does not change a. For example,
// u = u.With(0, "1:-1") is u[1:-1] = 0. If a position repeats, its last value counts.
//
// With reuses the memory of a if the program has no other use for it.
func (a *Array) With(value Operand, index ...Index) *Array {
	return a.then(func() *Array {
		values := a.assignable(a.operand(value, Bool))
		if mask := a.wholeMask(index); mask != nil && values.rank() == 0 {
			return Where(mask, values, a)
		}
		return a.update(index, values, nil, (*Array).setRows)
	})
}

// assignable converts values to the type of a for an assignment into a. The converted values carry the origin that the
// updated array must have.
func (a *Array) assignable(values *Array) *Array {
	o := a.origin
	if o != from32Bits && values.dtype == Int32 {
		o = o.with(values.origin)
	}
	return values.fitted(a.dtype, a.runner()).from(o)
}

// wholeMask returns the index if it is one mask with the shape of a, and otherwise nil.
func (a *Array) wholeMask(index []Index) *Array {
	if len(index) != 1 {
		return nil
	}
	mask, ok := index[0].(*Array)
	if !ok || !slices.Equal(mask.shape(), a.shape()) || mask.dtype != Bool {
		return nil
	}
	return mask
}

// AddAt returns the array that numpy.add.at(a, index, value) would leave, and does not change a. A position that
// repeats gets all its values, so Full(0, n).AddAt(1, bins) is a histogram. The sums are as accurate as those of Sum.
func (a *Array) AddAt(value Operand, index ...Index) *Array {
	return a.then(func() *Array {
		values := a.operand(value, Bool)
		if commonType(values.dtype, a.dtype) != a.dtype {
			abort.Errorf("cannot add %v to an array of %v; convert that with AsType", values.dtype, a.dtype)
		}
		return a.update(index, a.assignable(values), (*Array).Add, (*Array).addRows)
	})
}

// update returns a with the elements that index selects combined with values. An index of only integers and slices
// selects a view, which onView combines with the values; a nil onView overwrites the view. An index with arrays selects
// rows of a matrix, which onRows updates.
func (a *Array) update(
	index []Index, values *Array, onView binaryFunc, onRows func(table, numbers, rows *Array) *Array,
) *Array {
	var s selection
	s.resolve(a, index)
	shape := s.shape()
	for values.rank() > len(shape) && values.shape()[0] == 1 {
		values = values.Squeeze(0)
	}
	if !slices.Equal(values.shape(), shape) {
		values = values.BroadcastTo(shape...)
	}
	switch {
	case count(values.shape()) == 0:
		return a
	case s.rows == nil && onView == nil:
		return s.replaceView(a, values)
	case s.rows == nil:
		return s.replaceView(a, onView(s.view(a), values))
	}
	numbers := s.rows
	if numbers.rank() != 1 { // A vector is not reshaped, so that it keeps its cached mostRepeats.
		numbers = numbers.Reshape(-1)
	}
	table := onRows(s.table().enter(s.view(a)), numbers, s.picked().enter(values))
	return s.replaceView(a, s.table().leave(table))
}

// addRows is a scatter-add: it returns the matrix a with rows[i] added to row numbers[i], for each i.
func (a *Array) addRows(numbers, rows *Array) *Array {
	switch n := numbers.Size(); {
	case a.wide != nil:
		return a.addWideRows(numbers, rows)
	case a.dtype >= Float32:
		return a.addFloatRows(numbers, rows)
	case n > maxExact, n > tileLen && a.shape()[0] <= maxCopiedRows && rows.bounds.magnitude() <= 1:
		first := a.addRows(numbers.Slice(0, 0, n/2), rows.Slice(0, 0, n/2))
		return first.addRows(numbers.Slice(0, n/2, End), rows.Slice(0, n/2, End))
	}
	words := numbers.words()
	sums := bilinearFunc(func(x, factor *lazy.Tensor) *lazy.Tensor {
		return graph().Full(0, a.shape()...).AddRows(words, x.Mul(factor))
	})
	return a.Add(sums.of(rows, Full(true), numbers.Size()))
}

// addWideRows is addRows for wide types. It sorts the rows by their destination, and does a segmented prefix sum in
// doubling steps, until the last row for each destination holds the sum of all its rows.
func (a *Array) addWideRows(numbers, rows *Array) *Array {
	order := numbers.ArgSort(0)
	sorted, sums := numbers.At(order), rows.At(order)
	for distance := 1; distance < numbers.Size(); distance *= 2 {
		isSame := sorted.Slice(0, distance, End).Equal(sorted.Slice(0, 0, -distance))
		if !isSame.anyHolds() {
			break
		}
		earlier := Where(isSame.ExpandDims(1), sums.Slice(0, 0, -distance), 0)
		sums = sums.Add(earlier.Pad(0, distance, 0))
	}
	return a.Add(a.filled(0, a.shape()...).setRows(sorted, sums))
}

// setRows returns the matrix a with row numbers[i] replaced by rows[i], for each i. If a number repeats, its last row
// wins. The built-in kernel can only scatter-add, so setRows first finds the last source row for each destination.
func (a *Array) setRows(numbers, rows *Array) *Array {
	order := numbers.ArgSort(0)
	sorted := numbers.At(order)
	isLast := sorted.NotEqual(Concat(0, sorted.Slice(0, 1, End), Full(nowhere, 1)))
	sources := order.Add(1).scatter(Where(isLast, sorted, nowhere), a.shape()[0]).Sub(1)
	return Where(sources.NotEqual(nowhere).ExpandDims(1), rows.takeRows(sources), a)
}

// nowhere is a position that scatter ignores.
const nowhere = -1

// scatter returns an integer vector of length n, which has a[i] at positions[i] and zero elsewhere. The positions must
// be distinct.
func (a *Array) scatter(positions *Array, n int) *Array {
	words := positions.words()
	return a.each(func(t *lazy.Tensor) *lazy.Tensor {
		return graph().Full(0, n, 1).AddRows(words, t).Reshape(n)
	}).within(a.bounds.union(interval{}))
}
