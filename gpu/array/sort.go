package array

import (
	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/array/internal/own"
	"idlemesh/gpu/internal/runner/abort"
)

// Sort orders the elements along an axis, from the smallest to the largest and then NaN.
func (a *Array) Sort(axis int) *Array {
	return a.then(func() *Array {
		a.requireReal()
		if a.hasLimbs() || a.wide != nil {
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
		if digits := a.sortDigits(); digits != nil { // This is a radix sort.
			order := digits[0].ArgSort(axis)
			for _, digit := range digits[1:] {
				order = order.TakeAlong(axis, digit.TakeAlong(axis, order).ArgSort(axis))
			}
			return order
		}
		_, positions := a.MoveAxis(axis, -1).tensor().SortRows()
		return fromWords(positions, interval{0, max(a.Dim(axis)-1, 0)}).MoveAxis(-1, axis)
	})
}

// sortDigits prepares a radix sort for elements that one float32 cannot hold. It maps them to keys with the same order,
// and returns the keys' digits, least significant first. It returns nil if the kernel can sort a directly.
func (a *Array) sortDigits() (digits []*Array) {
	switch {
	case a.hasLimbs():
		return []*Array{floats(a.parts[1]), floats(a.parts[0])}
	case a.wide == nil:
		return nil
	}
	digit := a.kernelFor(own.DigitUint32, own.DigitInt64, own.DigitUint64, own.DigitFloat64)
	for shift := 0; shift < byteBits*a.dtype.wideSize(); shift += own.DigitBits {
		digits = append(digits, a.call(digit, a, shift))
	}
	return digits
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
		positions := Full(0).BroadcastTo(values.shape()...).from(fromDefault)
		a.requireReal()
		values.requireReal()
		// This is a binary search: each value's answer lies within remaining elements after its current position.
		for remaining := a.Size(); remaining > 0; remaining /= 2 {
			step := remaining - remaining/2
			probes := a.At(positions.Add(step - 1))
			var isBeyond *Array
			if side == SideLeft {
				isBeyond = sortsBefore(probes, values)
			} else {
				isBeyond = sortsBefore(values, probes).Not()
			}
			positions = positions.Add(isBeyond.Mul(step))
		}
		return positions
	})
}

// sortsBefore returns a < b for each element in the order of Sort, which has NaN last.
func sortsBefore(a, b *Array) *Array {
	if b.dtype.isWhole() {
		return a.Less(b)
	}
	return a.Less(b).Or(b.IsNaN().Greater(a.IsNaN()))
}
