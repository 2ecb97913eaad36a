package table

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"idlemesh/gpu/internal/runner/abort"
)

func (e example) String() string {
	return fmt.Sprintf("line %d, column %d: %.40q", e.line, e.column+1, e.cell)
}

// A scanner holds what the first pass has learned so far.
type scanner struct {
	*Table
	records *recordReader
	header  []string
	isNamed bool // one column was selected by its name
	rows    int
	columns []column

	// The widest row has the most values, and the shortest has the fewest cells, including empty ones.
	widest, shortest rowLength

	needs     [2]example // the first number that can be read with only one decimal mark, by that mark
	ambiguous example    // the first number whose value depends on the mark
}

type rowLength struct{ cells, line int }

// A tally counts something, and keeps the line on which it first occurs.
type tally struct{ count, line int }

func (t *tally) add(count, line int) {
	if t.count == 0 {
		t.line = line
	}
	t.count += count
}

type column struct {
	missing tally
	// These depend on the decimal mark, which is known only at the end.
	hasDecimals [2]bool
	inexact     [2]example
}

// DetectHeader lets Scan decide whether the first row is a header.
const DetectHeader = -1

// Scan checks a file that has some rows of header, the first of which names the columns. If name is not empty, only the
// column with that name is read.
func Scan(file *io.SectionReader, name string, headerRows int) *Table {
	s := scanner{Table: &Table{file: file, name: name}, records: newRecordReader(file, name), isNamed: name != ""}
	s.shortest.cells = math.MaxInt
	s.records.plain.onlyChecks = true
	cells := s.records.next()
	s.headerRows = headerRows
	if headerRows == DetectHeader {
		s.headerRows = 0
		if cells != nil && (s.isNamed || s.isHeader(cells)) {
			s.headerRows = 1
		}
	}
	if s.isNamed && s.headerRows == 0 && cells != nil {
		abort.Errorf("a table without a header has no column %q", name)
	}
	if s.headerRows == 0 && s.records.width == 1 && startsWithBlankLine(file) {
		abort.Errorf("line 1 is blank, which in a single column may be a missing value; remove it, or write NaN there")
	}
	for i := 0; i < s.headerRows && cells != nil; i++ {
		if i == 0 {
			s.readHeader(cells, name)
		}
		if headerRows != DetectHeader && s.records.hasPreamble && s.mayBeData(cells, i == 0) {
			abort.Errorf("line %d has numbers, and ?header=%d counts from below the title or comments; "+
				"lower it if that line is data, or else remove the lines above the table", s.records.line, headerRows)
		}
		cells = s.records.next()
	}
	if headerRows == DetectHeader && s.headerRows == 1 && !slices.ContainsFunc(cells, looksLikeValue) &&
		slices.ContainsFunc(cells[min(s.start, len(cells)):], isText) && !s.isMissingInNamedColumn(cells) {
		abort.Errorf("line %d has no number, so it may be a second header, such as a row of units, or a damaged row; "+
			"add ?header=2 to the path to skip it, or correct it", s.records.line)
	}
	firstLine, startsWithZero := s.records.line, slices.Equal(cells, []string{"0"})
	for ; cells != nil; cells = s.records.next() {
		s.addRow(cells)
		if len(cells) == s.widest.cells && len(cells) <= len(s.columns) {
			s.addPlainRows(len(cells))
		}
	}
	if s.rows == 0 {
		abort.Errorf("the file has no rows of numbers; write it with numpy.save or as CSV")
	}
	s.chooseDecimalMark()
	if headerRows == DetectHeader && s.headerRows == 0 && startsWithZero && s.columns[0].hasDecimals[s.mark] {
		refuseCounting(firstLine)
	}
	s.finish()
	return s.Table
}

func (s *scanner) isMissingInNamedColumn(cells []string) bool {
	return s.isNamed && isMissing(cells[s.start])
}

func (s *scanner) noticef(format string, args ...any) {
	s.Notices = append(s.Notices, fmt.Sprintf(format, args...))
}

// isHeader reports whether the first row names the columns.
func (s *scanner) isHeader(cells []string) bool {
	cells = cells[:filledLen(cells)]
	if len(cells) == 0 {
		return false
	}
	if cells[0] == "" && countsUp(cells[1:]) {
		return true
	}
	var hasText, hasNumbers bool
	for i, cell := range cells {
		isBooleanName := booleanDigit(cell) != "" && s.records.lacksBooleans(i) // as in "true,predicted"
		hasText = hasText || isBooleanName || isText(cell)
		hasNumbers = hasNumbers || !isBooleanName && looksLikeValue(cell)
	}
	switch {
	case hasNumbers && (hasText || cells[0] == ""):
		abort.Errorf("line %d has both numbers and text or an empty first cell, so it may be a header or a row; "+
			headerChoice, s.records.line)
	case len(cells) > 1 && countsUp(cells):
		refuseCounting(s.records.line)
	}
	return hasText
}

// mayBeData reports whether a row of the header has only numbers in the columns that are read. A first row for which
// isHeader advises ?header=1 does not count.
func (s *scanner) mayBeData(cells []string, isFirst bool) bool {
	cells = cells[:filledLen(cells)]
	isName := func(cell string) bool { return isText(cell) || booleanDigit(cell) != "" }
	if isFirst && (s.isNamed || s.start > 0 || countsUp(cells) || slices.ContainsFunc(cells, isName)) {
		return false
	}
	cells = cells[min(s.start, len(cells)):]
	if s.isNamed {
		cells = cells[:min(1, len(cells))]
	}
	return slices.ContainsFunc(cells, looksLikeValue) && !slices.ContainsFunc(cells, isText)
}

const headerChoice = "add ?header=1 to the path if it is a header, or ?header=0 if it is data"

func refuseCounting(line int) {
	abort.Errorf("line %d counts from 0, so it may be a row or the header that pandas writes; "+headerChoice, line)
}

// looksLikeValue reports whether a cell is a number. One such as "5%" counts too: it cannot be read, but must not be
// skipped as a name.
func looksLikeValue(cell string) bool {
	withPoint, _ := parseCell(cell, point)
	withComma, _ := parseCell(cell, comma)
	hasOnlyDigits := strings.ContainsAny(cell, "0123456789") && !strings.ContainsFunc(cell, unicode.IsLetter)
	return withPoint != missing && (withPoint != text || withComma != text || hasOnlyDigits)
}

func isText(cell string) bool { return !isMissing(cell) && !looksLikeValue(cell) }

// countsUp reports whether the cells are 0, 1 and so on, which are the names that pandas gives to columns by default.
func countsUp(cells []string) bool {
	for i, cell := range cells {
		if cell != strconv.Itoa(i) {
			return false
		}
	}
	return true
}

// readHeader takes the first row as the column names, and selects the named column if there is one. Otherwise it skips
// a first column without a name, which pandas writes for its index.
func (s *scanner) readHeader(cells []string, name string) {
	const maxListed = 20
	s.header = slices.Clone(cells[:filledLen(cells)])
	s.widest = rowLength{len(s.header), s.records.line}
	listed := s.header[:min(len(s.header), maxListed)]
	if s.isNamed {
		s.start = slices.Index(s.header, name)
		if s.start < 0 || slices.Contains(s.header[s.start+1:], name) {
			abort.Errorf("line %d must name exactly one column %q, but begins with %.40q", s.records.line, name, listed)
		}
		return
	}
	s.noticef("has the header %.40q on line %d, which is skipped", listed, s.records.line)
	if len(s.header) > 1 && (s.header[0] == "" || s.header[0] == "Unnamed: 0") {
		s.start = 1
		s.noticef("has a first column without a name, which is skipped as an index")
	}
}

// addRow checks that a row is as long as the others, and examines each of its cells that will be read.
func (s *scanner) addRow(cells []string) {
	line := s.records.line
	if s.headerRows == 0 && s.records.mayHaveDecimalCommas {
		abort.Errorf("line %d may have commas between its cells or as decimal marks; save the file with semicolons, "+
			"or without spaces in its numbers", line)
	}
	s.rows++
	if len(cells) < s.shortest.cells {
		s.shortest = rowLength{len(cells), line}
	}
	if filled := filledLen(cells); filled > s.widest.cells {
		if s.headerRows > 0 {
			s.refuseLengths(s.widest, rowLength{filled, line})
		}
		s.widest = rowLength{filled, line}
	}
	if s.shortest.cells < s.widest.cells {
		s.refuseLengths(s.shortest, s.widest)
	}
	end := len(cells)
	if s.isNamed {
		end = s.start + 1
	}
	for len(s.columns) < end {
		s.columns = append(s.columns, column{})
	}
	for i := s.start; i < end; i++ {
		s.addCell(example{line, i, cells[i]})
	}
}

// addPlainRows counts the following rows, as long as they are plain and addRow would learn nothing else from them.
func (s *scanner) addPlainRows(width int) {
	plain := &s.records.plain
	plain.resize(width)
	for i, c := range s.columns[:width] {
		plain.takesDecimals[i] = c.hasDecimals[point] && s.needs[point].line > 0
	}
	for s.records.nextPlain() != nil {
		s.rows++
	}
}

func (s *scanner) refuseLengths(short, long rowLength) {
	abort.Errorf("line %d has %d cells, but line %d has %d, with %q as the separator; give all rows the same length, "+
		"and remove notes", short.line, short.cells, long.line, long.cells, s.records.Separator)
}

// addCell refuses a cell that is not a number. Otherwise it records in the cell's column whether the value is missing,
// has decimals, or would be changed by rounding to a float, and what the cell shows about the decimal mark.
func (s *scanner) addCell(e example) {
	c := &s.columns[e.column]
	if isMissing(e.cell) {
		c.missing.add(1, e.line)
		return
	}
	var kinds [2]kind
	var values [2]float64
	kinds[point], values[point] = parseCell(e.cell, point)
	switch {
	case !strings.ContainsAny(e.cell, ".,"):
		kinds[comma], values[comma] = kinds[point], values[point]
	case kinds[point] == text || s.records.Separator == ';' || !strings.Contains(e.cell, "."):
		// Spreadsheets separate cells with semicolons where the comma is the decimal mark. Elsewhere 1.234 is a decimal.
		kinds[comma], values[comma] = parseCell(e.cell, comma)
	}
	switch {
	case kinds == [2]kind{text, text}:
		abort.Errorf("%v is not a number; write plain numbers without units, remove rows of text, "+
			"or load one column by adding its name to the path", e)
	case kinds[point] == outOfRange || kinds[comma] == outOfRange:
		abort.Errorf("%v is too large for float64; scale the column", e)
	case kinds[comma] == text:
		s.needs[point] = cmp.Or(s.needs[point], e)
	case kinds[point] == text:
		s.needs[comma] = cmp.Or(s.needs[comma], e)
	case kinds[point] != kinds[comma]:
		s.ambiguous = cmp.Or(s.ambiguous, e)
	}
	for m, kind := range kinds {
		c.hasDecimals[m] = c.hasDecimals[m] || kind == decimal
		if kind == integer && c.inexact[m].line == 0 && !isExactly(canonical(e.cell, mark(m)), values[m]) {
			c.inexact[m] = e
		}
	}
}

// chooseDecimalMark picks the mark with which all numbers can be read. It aborts if there is none, or if both would do
// and give different values.
func (s *scanner) chooseDecimalMark() {
	switch {
	case s.needs[point].line > 0 && s.needs[comma].line > 0:
		abort.Errorf("%v needs a decimal point, but %v a decimal comma; use one decimal mark",
			s.needs[point], s.needs[comma])
	case s.needs[comma].line > 0:
		s.mark = comma
	case s.needs[point].line == 0 && s.ambiguous.line > 0:
		abort.Errorf("%v may have a decimal mark or a thousands separator; save the file without thousands separators, "+
			"or with more than three decimals", s.ambiguous)
	}
}

// finish derives the shape, the type and the notices from all rows.
func (s *scanner) finish() {
	s.width = max(s.widest.cells, 1)
	s.end = s.width
	s.Shape = []int{s.rows, s.end - s.start}
	if s.isNamed {
		s.end = s.start + 1
		s.Shape = s.Shape[:1]
	}
	s.IsInteger = true
	var absent tally
	for _, c := range s.columns[s.start:s.end] {
		if c.missing.count > 0 {
			absent.add(c.missing.count, c.missing.line)
			absent.line = min(absent.line, c.missing.line)
		}
		s.IsInteger = s.IsInteger && !c.hasDecimals[s.mark] && c.missing.count == 0
		if !c.hasDecimals[s.mark] {
			s.inexact = cmp.Or(s.inexact, c.inexact[s.mark])
		}
	}
	if absent.count > 0 {
		s.noticef("has missing values, which become NaN: %d, the first on line %d", absent.count, absent.line)
	}
}
