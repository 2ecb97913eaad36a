package array

import "idlemesh/gpu/array/internal/lazy"

// Sort orders the elements along an axis, from the smallest to the largest and then NaN.
func (a *Array) Sort(axis int) *Array {
	return a.then(func() *Array {
		a.requireReal()
		if a.hasLimbs() {
			return a.TakeAlong(axis, a.ArgSort(axis))
		}
		return a.MoveAxis(axis, -1).each(func(t *lazy.Tensor) *lazy.Tensor {
			sorted, _ := t.SortRows()
			return sorted
		}).MoveAxis(-1, axis)
	})
}

// ArgSort returns the positions that Sort takes its elements from. Equal elements keep their order.
func (a *Array) ArgSort(axis int) *Array {
	return a.then(func() *Array {
		a.requireReal()
		if a.hasLimbs() { // This is a radix sort with two digits.
			high, low := a.limbs()
			order := floats(low).ArgSort(axis)
			return order.TakeAlong(axis, floats(high).TakeAlong(axis, order).ArgSort(axis))
		}
		_, positions := a.MoveAxis(axis, -1).tensor().SortRows()
		return fromWords(positions, interval{0, max(a.Dim(axis)-1, 0)}).MoveAxis(-1, axis)
	})
}
