package table

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"errors"
	"io"
	"math"
	"slices"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
)

// maxRowSize limits the bytes of a row, so that a quote that is never closed cannot fill the memory.
const maxRowSize = 16 << 20

// A recordReader splits a file into rows of cells.
type recordReader struct {
	csv       *csv.Reader
	text      *bufio.Reader // csv reads from it too, and has no buffer of its own
	limit     io.LimitedReader
	plain     plainParser
	separator rune
	skipped   int // the number of lines so far that csv has not read
	comments  int // before the first row
	line      int // of the last row
	wholeSize int // the bytes of the whole lines that parse may read, or zero if they have not been counted

	emptyRows  tally // rows that have separators or quotes, but no values
	blankLines tally // between two rows
}

// A tally counts something, and keeps the line on which it first occurs.
type tally struct{ count, line int }

func (t *tally) add(count, line int) {
	if t.count == 0 {
		t.line = line
	}
	t.count += count
}

// newRecordReader opens a file as text, skips its preamble, and detects its separator unless the preamble names one.
func newRecordReader(file *io.SectionReader) *recordReader {
	r := &recordReader{}
	r.limit = io.LimitedReader{R: openText(file), N: math.MaxInt64}
	r.text = bufio.NewReaderSize(&r.limit, bufferSize)
	r.skipPreamble(r.text)
	if r.separator == 0 {
		r.separator = detectSeparator(peek(r.text, bufferSize))
	}
	r.csv = csv.NewReader(r.text)
	r.csv.Comma = r.separator
	r.csv.FieldsPerRecord = -1
	r.csv.ReuseRecord = true
	r.csv.TrimLeadingSpace = r.separator != '\t' // Trimming tabs would swallow an empty cell.
	return r
}

// peek returns the next n bytes, or fewer at the end of the text.
func peek(text *bufio.Reader, n int) string {
	data, err := text.Peek(n)
	if err != io.EOF {
		abort.On(err)
	}
	return string(data)
}

// separators lists the separators in order of precedence. Commas and spaces come last, because cells can contain them.
const separators = "\t;|, "

// skipPreamble reads the comments that numpy.savetxt writes, and the line with which Excel names the separator.
func (r *recordReader) skipPreamble(text *bufio.Reader) {
	for ; ; r.skipped++ {
		start := peek(text, len("sep=;\n"))
		separator, isDeclared := strings.CutPrefix(strings.TrimSuffix(start, "\n"), "sep=")
		switch {
		case isDeclared && len(separator) == 1 && strings.Contains(separators, separator):
			r.separator = rune(separator[0])
		case strings.HasPrefix(start, "# "), strings.HasPrefix(start, "#\n"):
			r.comments++
		case !strings.HasPrefix(start, "\n"):
			return
		}
		_, err := text.ReadSlice('\n')
		for err == bufio.ErrBufferFull {
			_, err = text.ReadSlice('\n')
		}
		if err != io.EOF {
			abort.On(err)
		}
	}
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
	for _, separator := range separators {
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

// next returns the cells of the next row that has a value, or nil at the end. They are valid until the next call.
func (r *recordReader) next() []string {
	r.wholeSize = 0
	for {
		r.limit.N = maxRowSize
		cells, err := r.csv.Read()
		if r.limit.N == 0 {
			abort.Errorf("the row after line %d is longer than %d MiB; close its quotes, or write the array with numpy.save",
				r.line, maxRowSize>>20)
		}
		if err == io.EOF {
			return nil
		}
		if syntax, ok := errors.AsType[*csv.ParseError](err); ok {
			abort.Errorf("line %d: %v; put quotes around whole cells only", r.skipped+syntax.StartLine, syntax.Err)
		}
		abort.On(err)
		line, _ := r.csv.FieldPos(0)
		line += r.skipped
		if r.line > 0 {
			r.blankLines.add(line-r.line-1, r.line+1)
		}
		r.line = line
		for i, cell := range cells {
			cells[i] = strings.TrimSpace(cell)
		}
		if filledLen(cells) > 0 {
			return cells
		}
		r.emptyRows.add(1, line)
	}
}

// nextPlain returns the values of the next row if it is plain, which means that it has only unquoted numbers, and is
// already in the buffer. Otherwise it consumes nothing and returns nil, and the caller must use next.
func (r *recordReader) nextPlain() []float64 {
	buffered, _ := r.text.Peek(r.text.Buffered())
	if r.wholeSize == 0 {
		r.wholeSize = bytes.LastIndexByte(buffered[:max(0, len(buffered)-wordSize)], '\n') + 1
	}
	if r.wholeSize == 0 {
		return nil
	}
	size := r.plain.parse(buffered, byte(r.separator))
	if size == 0 {
		return nil
	}
	_, _ = r.text.Discard(size) // The bytes are in the buffer.
	r.wholeSize -= size
	r.skipped++
	r.line++
	return r.plain.values
}

// filledLen returns the number of cells without the empty ones at the end.
func filledLen(cells []string) int {
	n := len(cells)
	for n > 0 && cells[n-1] == "" {
		n--
	}
	return n
}
