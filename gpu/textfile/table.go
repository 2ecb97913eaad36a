package textfile

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	// MaxRowSize limits the bytes of a row, so that a quote that is never closed cannot fill the memory.
	MaxRowSize = 16 << 20
	// MaxTitleRows limits the rows above a table's header.
	MaxTitleRows = 10
	// Separators lists the separators in order of precedence. Commas and spaces come last, because cells contain them.
	Separators = "\t;|, "
	// NoSeparator is the Separator of a single column, whose cells may contain any of the others. It is a noncharacter.
	NoSeparator = '\uffff'
)

// ErrQuotes is the error of a row whose quotes do not match.
var ErrQuotes = errors.New(`its quotes do not match; write a quote inside a quoted cell as ""`)

// A Table reads the rows of a CSV file, with any of the Separators, in memory that does not grow with their number.
type Table struct {
	// Separator is zero until the caller has chosen one, unless the file names it as Excel does.
	Separator rune
	// Line is the number of lines that have been read.
	Line int
	// Comment is the last comment above the first row, with any blank line below it. It may be the table's header.
	Comment string
	// IsUnquoted makes quotes ordinary characters, and KeepsSpace leaves the space around cells.
	IsUnquoted, KeepsSpace bool

	keepsBlanks bool // a blank line between rows is a missing value
	blanks      int  // how many of those come before the unread lines

	text   *bufio.Reader
	unread []string // lines that have been read ahead, the next one last
}

// A Row has cells, by default without surrounding space. A malformed row has an error instead.
type Row struct {
	Line  int // on which the row starts
	Raw   string
	Cells []string
	Err   error
}

// Filled returns the cells without the empty ones at the end.
func (r Row) Filled() []string {
	n := len(r.Cells)
	for n > 0 && r.Cells[n-1] == "" {
		n--
	}
	return r.Cells[:n]
}

// OpenTable reads a text from NewReader up to its first row. It passes blank lines, the comments that numpy.savetxt
// writes, and the line with which Excel names the separator.
func OpenTable(text io.Reader) (*Table, error) {
	t := &Table{text: bufio.NewReaderSize(text, bufferSize)}
	for {
		start, _ := t.text.Peek(len("sep=;\n")) // Reading the line reports an error.
		separator, isDeclared := bytes.CutPrefix(bytes.TrimSuffix(start, []byte("\n")), []byte("sep="))
		switch {
		case isDeclared && len(separator) == 1 && strings.Contains(Separators, string(separator)):
			t.Separator = rune(separator[0])
		case !bytes.HasPrefix(start, []byte("# ")) && !bytes.HasPrefix(start, []byte("#\n")) &&
			!bytes.HasPrefix(start, []byte("\n")):
			return t, nil
		}
		line, err := t.readLine()
		switch {
		case err != nil:
			return nil, err
		case line[0] == '#':
			t.Comment = line
		case t.Comment != "" && !strings.HasSuffix(t.Comment, "\n\n"): // A file may be double-spaced.
			t.Comment += "\n"
		default:
			t.Comment = ""
		}
	}
}

// RestoreComment makes Comment the first row again, without the given prefix. No row may have been read.
func (t *Table) RestoreComment(prefix string) {
	row := strings.NewReader(strings.TrimPrefix(t.Comment, prefix))
	t.text = bufio.NewReaderSize(io.MultiReader(row, t.text), bufferSize)
	t.Line -= strings.Count(t.Comment, "\n")
	t.Comment = ""
}

// Sample returns the whole lines at the start of the unread text, or a part of the first if that is very long.
func (t *Table) Sample() string {
	sample, err := t.text.Peek(bufferSize) // Next reports an error when it gets there.
	if end := bytes.LastIndexByte(sample, '\n'); err == nil && end >= 0 {
		sample = sample[:end+1]
	}
	return string(sample)
}

// Preview returns the first rows as they would be with a separator, and leaves them unread.
func (t *Table) Preview(separator rune, n int) (rows []Row) {
	trial := Table{Separator: separator, Line: t.Line, text: bufio.NewReader(strings.NewReader(t.Sample()))}
	for len(rows) < n {
		r, err := trial.Next()
		if err != nil {
			break
		}
		rows = append(rows, r)
	}
	return rows
}

// ExpectOneColumn makes a blank line between rows a row with a missing value, because spreadsheets write one so. The
// exception is a file with a blank line after every row, which Python's csv writes to a text file on Windows.
func (t *Table) ExpectOneColumn() {
	rows := strings.Trim(t.Sample(), "\n")
	isDoubleSpaced := strings.Count(rows, "\n") == 2*strings.Count(rows, "\n\n") && !strings.Contains(rows, "\n\n\n")
	isCut := t.text.Buffered() == bufferSize
	t.keepsBlanks = !isDoubleSpaced || !isCut && !strings.HasSuffix(t.Sample(), "\n\n")
}

// Next returns the next row, or io.EOF. It passes blank lines, but not a row of empty cells, which stands for missing
// values. After a malformed row, Next continues on the following line, so that an unclosed quote does not swallow the
// rest of the file.
func (t *Table) Next() (Row, error) {
	if t.blanks > 0 {
		t.blanks--
		return Row{Line: t.Line - t.blanks, Raw: "\n", Cells: []string{""}}, nil
	}
	blanks := 0
	line, err := t.readLine()
	for ; err == nil && t.isBlank(line); line, err = t.readLine() {
		blanks++
	}
	if err != nil {
		return Row{}, err
	}
	if blanks > 0 && t.keepsBlanks {
		t.unread, t.blanks = append(t.unread, line), blanks
		t.Line--
		return t.Next()
	}
	r := Row{Line: t.Line, Raw: line}
	switch {
	case !t.IsUnquoted && strings.Contains(line, `"`):
		err = t.parseQuoted(&r)
	case t.Separator == ' ':
		r.Cells = strings.Fields(line)
	default:
		r.Cells = strings.Split(strings.TrimSuffix(line, "\n"), string(t.Separator))
	}
	if !t.KeepsSpace {
		for i, cell := range r.Cells {
			r.Cells[i] = strings.TrimSpace(cell)
		}
	}
	return r, err
}

func (t *Table) isBlank(line string) bool {
	return strings.TrimSpace(line) == "" && (t.Separator != '\t' || !strings.Contains(line, "\t"))
}

// parseQuoted reads the further lines of a row whose first line has a quote, and sets its cells or its error.
func (t *Table) parseQuoted(r *Row) error {
	var err error
	r.Cells, err = t.split(r.Raw, false)
	if errors.Is(err, csv.ErrBareQuote) { // A quote inside an unquoted cell is only text.
		r.Cells, err = t.split(r.Raw, true)
	}
	if err == nil {
		return nil
	}
	lines, size, quotes := []string{r.Raw}, len(r.Raw), strings.Count(r.Raw, `"`)
	for quotes%2 == 1 {
		line, err := t.readLine()
		if err == io.EOF {
			break
		} else if err != nil {
			return err
		}
		lines = append(lines, line)
		size += len(line)
		quotes += strings.Count(line, `"`)
		if size > MaxRowSize {
			return errLongRow(r.Line)
		}
	}
	whole := strings.Join(lines, "")
	if r.Cells, err = t.split(whole, false); err == nil {
		r.Raw = whole
		return nil
	}
	r.Cells, r.Err = nil, ErrQuotes
	for _, line := range slices.Backward(lines[1:]) {
		t.unread = append(t.unread, line)
	}
	t.Line = r.Line
	return nil
}

func (t *Table) split(row string, lazyQuotes bool) ([]string, error) {
	const leastBuffer = 16 // csv would otherwise allocate 4 KiB for each row.
	r := csv.NewReader(bufio.NewReaderSize(strings.NewReader(row), leastBuffer))
	r.Comma, r.LazyQuotes = t.Separator, lazyQuotes
	r.TrimLeadingSpace = !t.KeepsSpace && t.Separator != '\t' // Trimming tabs would swallow an empty cell.
	return r.Read()
}

func errLongRow(line int) error {
	return fmt.Errorf("the row on line %d is longer than %d MiB; close its quotes", line, MaxRowSize>>20)
}

// readLine returns the next line with its line feed, or io.EOF.
func (t *Table) readLine() (string, error) {
	if n := len(t.unread); n > 0 {
		line := t.unread[n-1]
		t.unread = t.unread[:n-1]
		t.Line++
		return line, nil
	}
	var line strings.Builder
	err := bufio.ErrBufferFull
	for err == bufio.ErrBufferFull {
		var part []byte
		part, err = t.text.ReadSlice('\n')
		line.Write(part)
		if line.Len() > MaxRowSize {
			return "", errLongRow(t.Line + 1)
		}
	}
	switch {
	case err == io.EOF && line.Len() == 0:
		return "", io.EOF
	case err != nil && err != io.EOF:
		return "", fmt.Errorf("line %d: %w", t.Line+1, err)
	case !utf8.ValidString(line.String()):
		return "", fmt.Errorf("line %d: %w", t.Line+1, ErrEncoding)
	}
	t.Line++
	return line.String(), nil
}

// Buffered returns unread text that is already in memory, for a caller with a faster parser for some lines.
func (t *Table) Buffered() []byte {
	if len(t.unread) > 0 {
		return nil
	}
	buffered, _ := t.text.Peek(t.text.Buffered())
	return buffered
}

// SkipLine passes the first line of Buffered, which has the given size.
func (t *Table) SkipLine(size int) {
	_, _ = t.text.Discard(size) // The bytes are in the buffer.
	t.Line++
}
