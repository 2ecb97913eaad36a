package array

import (
	"math"
	"slices"
)

// Sums is a list of integers to which all items of a kernel can add, as for a histogram. Integer addition has the same
// result in any order, unlike float addition. Like a slice, a copy refers to the same cells. The cells keep their
// values between calls of Map, and are not safe for concurrent use outside a kernel.
type Sums struct{ cells []int64 }

// Minima is a list of integers that all items of a kernel can lower, so that each ends as the least value offered to
// it. It is copied and shared like [Sums].
type Minima struct{ cells []int64 }

// Maxima is a list of integers that all items of a kernel can raise, so that each ends as the greatest value offered to
// it. It is copied and shared like [Sums].
type Maxima struct{ cells []int64 }

// NewSums returns n cells that are zero.
func NewSums(n int) Sums { return Sums{make([]int64, n)} }

// NewMinima returns n cells that are math.MaxInt64.
func NewMinima(n int) Minima { return Minima{slices.Repeat([]int64{math.MaxInt64}, n)} }

// NewMaxima returns n cells that are math.MinInt64.
func NewMaxima(n int) Maxima { return Maxima{slices.Repeat([]int64{math.MinInt64}, n)} }

// Add adds value to a cell. The sum wraps around on overflow.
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

// A kernel launch has one list of cells for each type of accumulator. These constants index those lists.
const (
	sumList = iota
	minimumList
	maximumList
	listCount
)

// cellsOf returns the cells of a Sums, Minima or Maxima, and the index of the launch's list that takes them.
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
