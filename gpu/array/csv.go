package array

import (
	"fmt"
	"io"
	"os"

	"idlemesh/gpu/array/internal/table"
)

// A tableSource is a CSV file or another table of numbers, or one of its columns.
type tableSource struct {
	path  string
	table *table.Table
}

func openTable(path string, contents *io.SectionReader, selected pathSuffix) tableSource {
	return tableSource{path, table.Scan(contents, selected.name, selected.headerRows)}
}

func (s tableSource) shape() []int { return s.table.Shape }

func (s tableSource) readAll() *Array { return s.readRows(0, s.shape()[0]) }

// readRows uploads n rows from start on, after printing the notices about what parsing the table has changed.
func (s tableSource) readRows(start, n int) *Array {
	if !s.table.IsInteger {
		s.table.CheckFloats()
	}
	for _, text := range s.table.Notices {
		fmt.Fprintf(os.Stderr, "array: %s %s\n", s.path, text)
	}
	shape := replaced(s.shape(), 0, n)
	first := start * count(shape[1:])
	if s.table.IsInteger {
		return uploadCells(shape, first, s.table.Integers)
	}
	return uploadCells(shape, first, s.table.Floats)
}

// uploadCells uploads a table's cells from index first on, which it gets from read, as an array of the given shape.
func uploadCells[T int64 | float64](shape []int, first int, read func(int, []T)) *Array {
	const size = 8
	buffer := make([]T, min(count(shape), transferSize/size))
	return upload(dtypeOf[T](), count(shape), func(start, end int) []byte {
		cells := buffer[:(end-start)/size]
		read(first+start/size, cells)
		return reinterpret[byte](cells)
	}).Reshape(shape...)
}
