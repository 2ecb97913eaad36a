package array

// An Accumulator is a list of cells that all items of a kernel can change, with the same result in any order: [Sums],
// [Minima], [Maxima] or [FloatSums].
//
// Like a slice, a copy refers to the same cells. They stay on the device between calls of Map, and are not safe for
// concurrent use outside a kernel.
type Accumulator interface {
	// Len returns the number of cells.
	Len() int
	// Array returns the present values of the cells, or the error of a Map that should have changed them. It does not
	// wait for the device. A kernel cannot call it.
	Array() *Array

	state() *cells
	list() cellList
	over(*cells) Accumulator // returns an accumulator of the same type
}

// Sums is an [Accumulator] of integers to which items add, as for a histogram.
type Sums struct{ cells *cells }

// Minima is an [Accumulator] of integers, each of which ends as the least value offered to it.
type Minima struct{ cells *cells }

// Maxima is an [Accumulator] of integers, each of which ends as the greatest value offered to it.
type Maxima struct{ cells *cells }

// NewSums returns n cells that are zero.
func NewSums(n int) Sums { return Sums{newCells(sumList, n, 1)} }

// NewMinima returns n cells that are math.MaxInt64.
func NewMinima(n int) Minima { return Minima{newCells(minimumList, n, 1)} }

// NewMaxima returns n cells that are math.MinInt64.
func NewMaxima(n int) Maxima { return Maxima{newCells(maximumList, n, 1)} }

// Add adds value to a cell. The sum wraps around on overflow.
func (s Sums) Add(cell int, value int64) { s.cells.inModule()[cell] += value }

// Lower lowers a cell to the value, if that is less.
func (m Minima) Lower(cell int, value int64) {
	cells := m.cells.inModule()
	cells[cell] = min(cells[cell], value)
}

// Raise raises a cell to the value, if that is greater.
func (m Maxima) Raise(cell int, value int64) {
	cells := m.cells.inModule()
	cells[cell] = max(cells[cell], value)
}

// Len implements [Accumulator].
func (s Sums) Len() int { return s.cells.len() }

// Len implements [Accumulator].
func (m Minima) Len() int { return m.cells.len() }

// Len implements [Accumulator].
func (m Maxima) Len() int { return m.cells.len() }

// Array implements [Accumulator].
func (s Sums) Array() *Array { return s.cells.array() }

// Array implements [Accumulator].
func (m Minima) Array() *Array { return m.cells.array() }

// Array implements [Accumulator].
func (m Maxima) Array() *Array { return m.cells.array() }

// Int64s returns a copy of the cells. It panics with the error of their Array. A kernel cannot call it.
func (s Sums) Int64s() []int64 { return s.cells.int64s() }

// Int64s is like [Sums.Int64s].
func (m Minima) Int64s() []int64 { return m.cells.int64s() }

// Int64s is like [Sums.Int64s].
func (m Maxima) Int64s() []int64 { return m.cells.int64s() }

func (s Sums) state() *cells   { return s.cells }
func (m Minima) state() *cells { return m.cells }
func (m Maxima) state() *cells { return m.cells }

func (Sums) list() cellList   { return sumList }
func (Minima) list() cellList { return minimumList }
func (Maxima) list() cellList { return maximumList }

func (Sums) over(c *cells) Accumulator   { return Sums{c} }
func (Minima) over(c *cells) Accumulator { return Minima{c} }
func (Maxima) over(c *cells) Accumulator { return Maxima{c} }
