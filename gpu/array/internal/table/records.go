package table

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"slices"
	"strings"
	"unicode"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/textfile"
)

// A recordReader splits a file into rows of cells.
type recordReader struct {
	*textfile.Table
	plain     plainParser
	first     []textfile.Row // the rows at the start of the file, below any title
	width     int            // of the rows at the start of the file
	line      int            // of the last row
	wholeSize int            // the bytes of the whole lines that parse may read, or zero if they have not been counted

	hasPreamble          bool // Titles, comments or other lines above the table have been passed.
	mayHaveDecimalCommas bool // in the last row, whose cells are separated by commas
}

// newRecordReader opens a file as a table, and reads up to its header or its first row. The column is the name of
// the only one that will be read, or empty.
func newRecordReader(file *io.SectionReader, column string) *recordReader {
	table, err := textfile.OpenTable(textfile.NewReader(io.NewSectionReader(file, 0, file.Size()), nil))
	check(err)
	if isNamedInComment(table, column) {
		prefix := "# " // This is what numpy.savetxt puts before its header.
		if strings.HasPrefix(column, prefix) {
			prefix = ""
		}
		table.RestoreComment(prefix)
	}
	if table.Separator == 0 {
		table.Separator = separatorFor(table, column)
	}
	r := &recordReader{Table: table}
	rows := table.Preview(table.Separator, 2*textfile.MaxTitleRows)
	for _, row := range rows {
		r.width = max(r.width, len(row.Filled()))
	}
	titles := r.countTitles(rows)
	r.first = rows[titles:]
	for range titles {
		_, err := table.Next()
		check(err)
	}
	r.hasPreamble = table.Line > 0
	if r.width == 1 {
		table.ExpectOneColumn()
	}
	return r
}

// isNamedInComment reports whether a column's name is in the comment above a table, and in no row of names below that.
func isNamedInComment(table *textfile.Table, column string) bool {
	if column == "" || !strings.Contains(table.Comment, column) {
		return false
	}
	separator := cmp.Or(table.Separator, separatorFor(table, column))
	isName := func(cell string) bool { return strings.Trim(cell, "# \"\n") == strings.Trim(column, "# ") }
	isHeader := func(row textfile.Row) bool {
		return slices.Contains(row.Cells, column) && !slices.ContainsFunc(row.Cells, looksLikeValue)
	}
	return slices.ContainsFunc(strings.Split(table.Comment, string(separator)), isName) &&
		!slices.ContainsFunc(table.Preview(separator, textfile.MaxTitleRows+1), isHeader)
}

func startsWithBlankLine(file *io.SectionReader) bool {
	var first [1]byte
	_, err := io.ReadFull(textfile.NewReader(io.NewSectionReader(file, 0, file.Size()), nil), first[:])
	return err == nil && first[0] == '\n'
}

func check(err error) {
	if errors.Is(err, textfile.ErrBinary) {
		abort.Errorf("this is neither a .npy file, a .npz archive nor text; unpack it if it is compressed, " +
			"or write it with numpy.save or as CSV")
	}
	abort.On(err)
}

// countTitles returns how many of the first rows are above the table. Those start with text, and are narrower than the
// table. They must be followed by a header, unless they have only one cell, because they could be a damaged header.
func (r *recordReader) countTitles(rows []textfile.Row) (n int) {
	isEmpty := func(row textfile.Row) bool { return row.Err == nil && len(row.Filled()) == 0 }
	isTitle := func(row textfile.Row) bool {
		return len(row.Filled()) < r.width && slices.ContainsFunc(row.Cells, isText) && !looksLikeValue(row.Cells[0])
	}
	for n < min(len(rows), textfile.MaxTitleRows) && (isEmpty(rows[n]) || isTitle(rows[n])) {
		n++
	}
	hasHeader := n < len(rows) && slices.ContainsFunc(rows[n].Cells, isText)
	for !hasHeader && n > 0 && isEmpty(rows[n-1]) { // Without a header below, such a row has missing values.
		n--
	}
	if !hasHeader && n > 0 && len(rows[n-1].Filled()) > 1 {
		return n - 1
	}
	hasPoint := func(row textfile.Row) bool { return strings.Contains(row.Raw, ".") }
	if !hasHeader && n > 0 && r.width == 2 && r.Separator == ',' && !slices.ContainsFunc(rows[n:], hasPoint) {
		abort.Errorf("line %d may be a title above two columns, or the header of one column with decimal commas; "+
			"remove the title, or begin the file with the line sep=;", rows[n-1].Line)
	}
	return n
}

// separatorFor returns a table's separator. Beside a named column there may be texts, in which writers leave the other
// separators unquoted, as in Action|Comedy. So the separator must then also give a row with that name.
func separatorFor(table *textfile.Table, column string) rune {
	usual := detectSeparator(table.Sample())
	if column == "" {
		return usual
	}
	hasName := func(row textfile.Row) bool { return slices.Contains(row.Cells, column) }
	// A space is no alternative, because the name may be only a word of the true one.
	for _, separator := range string(usual) + strings.TrimSuffix(textfile.Separators, " ") {
		if slices.ContainsFunc(table.Preview(separator, textfile.MaxTitleRows+1), hasName) {
			return separator
		}
	}
	return usual
}

// detectSeparator returns the separator that most lines of a sample have outside quotes.
func detectSeparator(sample string) rune {
	var unquoted strings.Builder
	for i, part := range strings.Split(sample, `"`) {
		if i%2 == 1 {
			part = "quoted"
		}
		unquoted.WriteString(part)
	}
	lines := slices.DeleteFunc(strings.Split(unquoted.String(), "\n"), isBlank)
	for _, separator := range textfile.Separators {
		found := 0
		for _, line := range lines {
			if strings.ContainsRune(strings.Trim(line, " "), separator) {
				found++
			}
		}
		if 2*found > len(lines) {
			return separator
		}
	}
	return ','
}

func isBlank(text string) bool { return strings.TrimSpace(text) == "" }

// lacksBooleans reports whether a column has values in the rows after the first, and none of them is a Boolean.
func (r *recordReader) lacksBooleans(column int) bool {
	hasValue := false
	for _, row := range r.first[min(1, len(r.first)):] {
		if column >= len(row.Cells) || isMissing(row.Cells[column]) {
			continue
		}
		if booleanDigit(row.Cells[column]) != "" {
			return false
		}
		hasValue = true
	}
	return hasValue
}

// next returns the cells of the next row, or nil at the end.
func (r *recordReader) next() []string {
	r.wholeSize = 0
	row, err := r.Next()
	if err == io.EOF {
		return nil
	}
	check(err)
	if row.Err != nil {
		abort.Errorf("line %d: %v", row.Line, row.Err)
	}
	r.line = row.Line
	r.mayHaveDecimalCommas = r.Separator == ',' && hasSpacedNumber(row.Raw)
	return row.Cells
}

// hasSpacedNumber reports whether a line has only digits, signs and commas, apart from a space between two digits.
// Whoever writes such a space also writes a decimal comma, so "1 234,5" and "1,5 200,5" each have two readings.
func hasSpacedNumber(line string) bool {
	hasSpace := false
	for cell := range strings.SplitSeq(line, ",") {
		cell = strings.TrimSpace(cell)
		if strings.Trim(cell, "0123456789+-− \u00a0\u202f") != "" {
			return false
		}
		hasSpace = hasSpace || strings.ContainsFunc(cell, unicode.IsSpace)
	}
	return hasSpace && strings.Contains(line, ",")
}

// nextPlain returns the values of the next row if it is plain, which means that it has only unquoted numbers, and is
// already in the buffer. Otherwise it consumes nothing and returns nil, and the caller must use next.
func (r *recordReader) nextPlain() []float64 {
	buffered := r.Buffered()
	if r.wholeSize == 0 {
		r.wholeSize = bytes.LastIndexByte(buffered[:max(0, len(buffered)-wordSize)], '\n') + 1
	}
	if r.wholeSize == 0 {
		return nil
	}
	size := r.plain.parse(buffered, byte(r.Separator))
	if size == 0 {
		return nil
	}
	r.SkipLine(size)
	r.wholeSize -= size
	r.line = r.Line
	return r.plain.values
}

// filledLen returns the number of cells without the empty ones at the end.
func filledLen(cells []string) int { return len(textfile.Row{Cells: cells}.Filled()) }
