package array

import (
	"math"
	"slices"
)

// Sums is a list of integers to which all items of a kernel can add, as for a histogram. Integer addition has the same
// result in any order, which that of floats has not. Like a slice, a copy refers to the same cells. They keep their
// values between calls of Map, and are not safe for concurrent use outside a kernel.
type Sums struct{ cells []int64 }

// Minima is like Sums for the least values.
type Minima struct{ cells []int64 }

// Maxima is like Sums for the greatest values.
type Maxima struct{ cells []int64 }

// NewSums returns n cells that are zero.
func NewSums(n int) Sums { return Sums{make([]int64, n)} }

// NewMinima returns n cells that are math.MaxInt64.
func NewMinima(n int) Minima { return Minima{slices.Repeat([]int64{math.MaxInt64}, n)} }

// NewMaxima returns n cells that are math.MinInt64.
func NewMaxima(n int) Maxima { return Maxima{slices.Repeat([]int64{math.MinInt64}, n)} }

// Add adds to a cell, which wraps.
func (s Sums) Add(cell int, value int64) { s.cells[cell] += value }

// Lower lowers a cell to the value, if that is less.
func (m Minima) Lower(cell int, value int64) { m.cells[cell] = min(m.cells[cell], value) }

// Raise raises a cell to the value, if that is greater.
func (m Maxima) Raise(cell int, value int64) { m.cells[cell] = max(m.cells[cell], value) }

// Len returns the number of cells.
func (s Sums) Len() int { return len(s.cells) }

// Len returns the number of cells.
func (m Minima) Len() int { return len(m.cells) }

// Len returns the number of cells.
func (m Maxima) Len() int { return len(m.cells) }

// Int64s returns a copy of the cells. A kernel cannot call it.
func (s Sums) Int64s() []int64 { return slices.Clone(s.cells) }

// Int64s returns a copy of the cells. A kernel cannot call it.
func (m Minima) Int64s() []int64 { return slices.Clone(m.cells) }

// Int64s returns a copy of the cells. A kernel cannot call it.
func (m Maxima) Int64s() []int64 { return slices.Clone(m.cells) }

// These are the lists of a command's cells, in their order.
const (
	sumList = iota
	minimumList
	maximumList
	listCount
)

// cellsOf returns the cells of an accumulator, and the list that they belong to.
func cellsOf(x any) (cells []int64, list int, ok bool) {
	switch x := x.(type) {
	case Sums:
		return x.cells, sumList, true
	case Minima:
		return x.cells, minimumList, true
	case Maxima:
		return x.cells, maximumList, true
	}
	return nil, 0, false
}
