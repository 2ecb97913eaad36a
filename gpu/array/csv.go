package array

import (
	"io"

	"idlemesh/gpu/array/internal/table"
)

// A tableSource is a CSV file or another table of numbers, or one of its columns.
type tableSource struct {
	path  string
	table *table.Table
	run   runner // is nil unless wide types are kept
}

func openTable(path string, contents *io.SectionReader, selected pathSuffix, run runner) tableSource {
	return tableSource{path, table.Scan(contents, selected.name, selected.headerRows), run}
}

func (s tableSource) shape() []int { return s.table.Shape }

func (s tableSource) readAll() *Array { return s.readRows(0, s.shape()[0]) }

// readRows uploads n rows from start on, after printing the notices about what parsing the table has changed.
func (s tableSource) readRows(start, n int) *Array {
	notices := s.table.Notices
	if !s.table.IsInteger {
		notices = append(notices, s.table.CheckFloats(s.run != nil)...)
	}
	for _, text := range notices {
		noticeAbout(s.path, text)
	}
	shape := replaced(s.shape(), 0, n)
	first := start * count(shape[1:])
	if s.table.IsInteger {
		return uploadCells(s, Int64, shape, first, s.table.Integers).from(from64BitFile)
	}
	return uploadCells(s, Float64, shape, first, s.table.Floats)
}

// uploadCells uploads a table's cells from index first on, which it gets from read, as an array of the given shape. The
// array has the wide type t if the source keeps wide types, and otherwise the corresponding narrow type.
func uploadCells[T int64 | float64](s tableSource, t DType, shape []int, first int, read func(int, []T)) *Array {
	buffer := make([]T, min(count(shape), transferLen))
	cells := func(start, end int) []T {
		read(first+start, buffer[:end-start])
		return buffer[:end-start]
	}
	if s.run != nil {
		return uploadWide(t, shape, s.run, func(start, end int) []byte { return reinterpret[byte](cells(start, end)) })
	}
	return upload(count(shape), func(start, end int) any { return cells(start, end) }).Reshape(shape...)
}
