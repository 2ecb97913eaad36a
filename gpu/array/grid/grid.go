// Package grid lets an own kernel index a slice by row and column.
//
//	//idlemesh:kernel
//	func laplacian(y, x int32, cells []float32, height, width int32) float32 {
//		u := grid.Of(cells, height, width)
//		return u.Wrapped(y-1, x) + u.Wrapped(y+1, x) + u.Wrapped(y, x-1) + u.Wrapped(y, x+1) - 4*u.At(y, x)
//	}
//
// A View copies nothing and only reads, so it is safe for concurrent use.
package grid

// An Index is a type of coordinates. A kernel is faster with int32.
type Index interface{ ~int32 | ~int }

// A View is a slice whose elements lie row after row, as those of a two-dimensional array do.
type View[T any, I Index] struct {
	elements      []T
	height, width I
}

// Of returns a view of the elements. It panics unless there are exactly height × width of them.
func Of[T any, I Index](elements []T, height, width I) View[T, I] {
	isInRange := height|width >= 0 && I(int32(height|width)) == height|width
	if !isInRange || int64(height)*int64(width) != int64(len(elements)) {
		panic("the grid's height and width do not match its number of elements")
	}
	return View[T, I]{elements, height, width}
}

// Height returns the number of rows.
func (v View[T, I]) Height() I { return v.height }

// Width returns the number of columns.
func (v View[T, I]) Width() I { return v.width }

// Contains reports whether the grid has row y and column x.
func (v View[T, I]) Contains(y, x I) bool {
	return y|x|(v.height-1-y)|(v.width-1-x) >= 0 // One sign covers all four bounds, without a branch.
}

// At returns the element in row y and column x. It panics outside the grid, where a flat index may reach another row.
func (v View[T, I]) At(y, x I) T {
	if !v.Contains(y, x) {
		panic("grid index out of range")
	}
	return v.elements[y*v.width+x]
}

// Clamped returns the nearest element, as if the edges went on for ever.
func (v View[T, I]) Clamped(y, x I) T {
	return v.elements[max(min(y, v.height-1), 0)*v.width+max(min(x, v.width-1), 0)]
}

// Wrapped returns an element of the periodic grid. It panics if a coordinate is more than one period outside.
func (v View[T, I]) Wrapped(y, x I) T { return v.At(wrap(y, v.height), wrap(x, v.width)) }

// Or returns the element in row y and column x, or the given value outside the grid.
func (v View[T, I]) Or(y, x I, outside T) T {
	if v.Contains(y, x) {
		return v.elements[y*v.width+x]
	}
	return outside
}

// wrap avoids a remainder, which would cost more than the rest of a stencil.
func wrap[I Index](i, n I) I {
	if i >= n {
		i -= n
	}
	if i < 0 {
		i += n
	}
	return i
}
