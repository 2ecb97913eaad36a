// Package table reads numbers from CSV, TSV and similar text, in memory that does not grow with the number of rows.
//
// Scan reads the file once to find its shape and its type, and to check every cell. The cells are then read in a second
// pass. What is skipped gets a notice, and what could have two meanings is refused through package abort. A Table is
// not safe for concurrent use.
//
// # Terms
//
//   - A cell is one field of a row.
//   - A plain row has only unquoted numbers, and takes a fast path.
//   - A notice is a warning that is printed once, and that does not stop the program.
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
	name       string // of the only column that is read, or empty
	headerRows int
	mark       mark
	start, end int     // the range of columns that is read
	width      int     // of the file
	inexact    example // the first cell in a column of integers that float64 would round

	records *recordReader
	values  []float64 // the current row's values if the row is plain, or nil
	cells   []string  // of any other row
	rowEnd  int       // the row-major position after the current row
}

// Floats fills dst with the cells from the given one on, in row-major order. A missing value is NaN.
func (t *Table) Floats(start int, dst []float64) {
	t.readCells(start, dst, func(cell string) float64 {
		_, value := parseCell(cell, t.mark)
		return value
	})
}

// Integers fills dst with the cells of a table of integers from the given one on, in row-major order. It aborts if a
// cell does not fit in int64.
func (t *Table) Integers(start int, dst []int64) {
	t.readCells(start, dst, func(cell string) int64 {
		value, err := strconv.ParseInt(canonical(cell, t.mark), 10, 64)
		if err != nil {
			abort.Errorf("line %d: %.40s does not fit in int64; add a decimal point if it may be rounded", t.records.line, cell)
		}
		return value
	})
}

// readCells fills dst with the cells from the position start on. If the reader is already past that position, it starts
// again from the top of the file.
func (t *Table) readCells[T int64 | float64](start int, dst []T, parse func(cell string) T) {
	width := t.end - t.start
	if t.records == nil || start < t.rowEnd-width {
		t.rewind()
	}
	for len(dst) > 0 {
		for t.rowEnd <= start {
			t.nextRow()
		}
		first, n := t.end-(t.rowEnd-start), min(len(dst), t.rowEnd-start)
		if t.values != nil {
			for i, value := range t.values[first:][:n] {
				dst[i] = T(value)
			}
		} else {
			for i, cell := range t.cells[first:][:n] {
				dst[i] = parse(cell)
			}
		}
		dst, start = dst[n:], start+n
	}
}

func (t *Table) rewind() {
	t.records = newRecordReader(t.file, t.name)
	t.rowEnd = 0
	for range t.headerRows {
		t.records.next()
	}
	t.records.plain.resize(t.width)
	for i := range t.width {
		t.records.plain.takesDecimals[i] = t.mark == point
	}
}

func (t *Table) nextRow() {
	t.rowEnd += t.end - t.start
	if t.values = t.records.nextPlain(); t.values != nil {
		return
	}
	if t.cells = t.records.next(); len(t.cells) < t.end {
		abort.Errorf("the file has changed while it was read")
	}
}

// An example is a cell with its position, to be quoted in a message. The zero value stands for none.
type example struct {
	line, column int
	cell         string
}

// CheckFloats aborts if float64 would change a column of integers.
func (t *Table) CheckFloats() {
	if t.inexact.line > 0 {
		abort.Errorf("%v is an integer that float64 would round, and other cells are decimal or missing; load its column "+
			"alone by adding its name to the path, or add a decimal point if it may be rounded", t.inexact)
	}
}
