package array

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// With returns the array that NumPy's a[index] = value would leave, and does not change a. For example,
// u = u.With(0, "1:-1") is u[1:-1] = 0. If a position repeats, its last value counts.
//
// It fails if the type of a cannot hold every value of the other's type. An untyped array takes the width of the value
// instead. With reuses the memory of a if the program has no other use for it.
func (a *Array) With(value Operand, index ...Index) *Array {
	return a.assign(value, index, func(a, values *Array, index []Index) *Array {
		values = a.assignable(values)
		if mask := a.wholeMask(index); mask != nil && values.rank() == 0 {
			return Where(mask, values, a)
		}
		result := a.update(index, values, nil, func(table, numbers, rows *Array) *Array {
			return table.scatter(0, numbers, rows)
		})
		if result.dtype.isWide() {
			return result.guardedAssignment(index)
		}
		return result
	})
}

// assign applies an operation to a, a value and an index.
func (a *Array) assign(value Operand, index []Index, f func(a, values *Array, index []Index) *Array) *Array {
	return a.then(func() *Array {
		values := toArray(value)
		describe := func() (operation, []*Array) {
			return describeIndexed(func(x []*Array, index []Index) *Array { return f(x[0], x[1], index) }, index)
		}
		if needPreparing(a, values) {
			return derive(describe, a, values)
		}
		return f(a, values, slices.Clone(index)).derived(describe, a, values)
	})
}

// assignable returns the values for an assignment into a, and aborts if that would narrow them.
func (a *Array) assignable(values *Array) *Array {
	values.requireFit(a)
	if a.typing == typed && resultType(a, values) != a.dtype {
		abort.Errorf("an array of %v would narrow the values, which need %v; convert one of them with AsType", a.dtype,
			resultType(a, values))
	}
	if a.typing == typed {
		return values.as(a.dtype)
	}
	return values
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
// repeats gets all its values, so Full(0, n).AddAt(1, bins) is a histogram. It refuses what With does.
func (a *Array) AddAt(value Operand, index ...Index) *Array {
	return a.assign(value, index, func(a, values *Array, index []Index) *Array {
		a, values = a.pair(a.assignable(values))
		return a.settled().update(index, values.settled(), (*Array).Add, (*Array).addRows)
	})
}

type binaryFunc func(*Array, Operand) *Array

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
		return merge(func(t []*lazy.Tensor) *lazy.Tensor { return t[0] }, a, values)
	case s.rows == nil && onView == nil:
		return s.replaceView(a, values)
	case s.rows == nil:
		return s.replaceView(a, onView(s.view(a), values))
	}
	table := onRows(s.table().enter(s.view(a)), s.rows, s.picked().enter(values))
	return s.replaceView(a, s.table().leave(table))
}

// scatter returns the matrix a after rows[i] has gone to row numbers[i], for each i and with the flags of
// array_scatter.
func (a *Array) scatter(flags uint16, numbers, rows *Array) *Array {
	positions := numbers.indices()
	return merge(func(t []*lazy.Tensor) *lazy.Tensor { return t[0].Scatter(flags, positions, t[1]) }, a, rows)
}

// addRows returns the matrix a with rows[i] added to row numbers[i], for each i. Both have one type.
func (a *Array) addRows(numbers, rows *Array) *Array {
	const mostFloat32Terms = 64 // The kernel adds in order, which would lose digits in a longer sum.
	switch t := a.dtype; {
	case t.isWhole():
		added := rows.bounds.times(between(0, numbers.Size()))
		exact := a.bounds.combined(kernel.Plus, added)
		register := t.storageFor(exact.union(rows.bounds)).Register()
		sums := a.re.Cast(register).Scatter(kernel.Accumulate, numbers.indices(), rows.re.Cast(register))
		if t == Bool {
			return newArray(Int32, sums).as(Bool)
		}
		return integers(t, sums.Cast(t.storageFor(exact)), exact)
	case t.width() == 4 && numbers.Size() > mostFloat32Terms:
		return a.as(t.widest()).addRows(numbers, rows.as(t.widest())).as(t)
	}
	return a.scatter(kernel.Accumulate, numbers, rows)
}
