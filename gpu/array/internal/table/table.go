// Package table reads numbers from CSV, TSV and similar text, in memory that does not grow with the number of rows.
//
// Scan reads the file once to find its shape and its type, and to check every cell. The cells are then read in a second
// pass. What is skipped gets a notice, and what could have two meanings is refused through package abort. A Table is
// not safe for concurrent use.
package table

import (
	"io"
	"strconv"

	"idlemesh/gpu/internal/runner/abort"
)

// A Table is a file whose cells have been checked.
type Table struct {
	// Shape has the numbers of rows and columns, or only the first for a column that was selected by name.
	Shape []int
	// IsInteger says that every cell is an integer.
	IsInteger bool
	// Notices say what was skipped or replaced. Each continues a sentence that begins with the name of the file.
	Notices []string

	file       *io.SectionReader
	hasHeader  bool
	start, end int // the range of columns that is read
	floats     floatLimits

	records  *recordReader
	rest     []string // the unread cells of the current row
	position int      // the number of cells that have been read
}

// Floats fills dst with the cells from the given one on, in row-major order. A missing value is NaN.
func (t *Table) Floats(start int, dst []float64) {
	for i := range dst {
		_, dst[i] = parseCell(t.cell(start + i))
	}
}

// Integers is like Floats for a table of integers.
func (t *Table) Integers(start int, dst []int64) {
	for i := range dst {
		cell := t.cell(start + i)
		value, err := strconv.ParseInt(cell, 10, 64)
		if err != nil {
			abort.Errorf("line %d: %.40s does not fit in int64; add a decimal point if it may be rounded", t.records.line, cell)
		}
		dst[i] = value
	}
}

// cell returns the cell at a position. It starts again from the top of the file if it has passed that position.
func (t *Table) cell(position int) (cell string) {
	if t.records == nil || position < t.position {
		t.records = newRecordReader(t.file)
		t.rest = nil
		t.position = 0
		if t.hasHeader {
			t.records.next()
		}
	}
	for ; t.position <= position; t.position++ {
		if len(t.rest) == 0 {
			cells := t.records.next()
			if len(cells) < t.end {
				abort.Errorf("the file has changed while it was read")
			}
			t.rest = cells[t.start:t.end]
		}
		cell, t.rest = t.rest[0], t.rest[1:]
	}
	return cell
}

// floatLimits holds the first cell that meets each limit of a float type.
type floatLimits struct {
	inexact32, inexact64 example // in a column of integers
	overflow32           example
	rounded32            bool
}

// An example is a cell for a message. The zero value stands for none.
type example struct {
	line, column int
	cell         string
}

// CheckFloats aborts if float32, or float64, would change a column of integers or make a number infinite. It returns
// further notices.
func (t *Table) CheckFloats(isFloat64 bool) []string {
	inexact, name := t.floats.inexact32, "float32"
	if isFloat64 {
		inexact, name = t.floats.inexact64, "float64"
	}
	if inexact.line > 0 {
		abort.Errorf("%v is an integer that %s would round, and other cells are decimal or missing; load its column "+
			"alone by adding its name to the path, or add a decimal point if it may be rounded", inexact, name)
	}
	if !isFloat64 && t.floats.overflow32.line > 0 {
		abort.Errorf("%v is too large for float32; scale the column, or use LoadExact", t.floats.overflow32)
	}
	if !isFloat64 && t.floats.rounded32 {
		return []string{"has numbers with many digits, which are rounded to float32"}
	}
	return nil
}
