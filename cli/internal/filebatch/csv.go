package filebatch

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"slices"
	"strings"

	"idlemesh/gpu/model/lines"
	"idlemesh/mesh/humanize"
)

const (
	maxTitleRows   = 10 // above the header
	maxMergedShown = 10
)

// A scanner reads the rows of a table.
type scanner struct {
	rest      string
	lines     int // read so far
	delimiter rune
}

// A row has cells without surrounding space, the last of which is not empty. A malformed row has an error instead.
type row struct {
	line  int
	raw   string
	cells []string
	err   error
}

// next returns the next row that is not blank. After a malformed row it continues on the following line, so that an
// unclosed quote does not swallow the rest of the file.
func (s *scanner) next() (row, bool) {
	for s.rest != "" {
		r := row{line: s.lines + 1}
		first, _, _ := strings.Cut(s.rest, "\n")
		size := min(len(first)+1, len(s.rest))
		if first != "" {
			cells, whole, err := s.parse(s.rest, false)
			if errors.Is(err, csv.ErrBareQuote) && whole == size { // A quote inside an unquoted cell is only text.
				cells, _, err = s.parse(first, true)
			}
			if err != nil {
				r.err = errors.New(`its quotes do not match; write a quote inside a quoted cell as ""`)
			} else {
				r.cells, size = cells, whole
			}
		}
		r.raw, s.rest = s.rest[:size], s.rest[size:]
		s.lines += strings.Count(r.raw, "\n")
		if r.err != nil || len(r.cells) > 0 {
			return r, true
		}
	}
	return row{}, false
}

// parse returns the cells and the size of the first row of a text.
func (s *scanner) parse(text string, lazyQuotes bool) (cells []string, size int, err error) {
	r := csv.NewReader(strings.NewReader(text))
	r.Comma, r.LazyQuotes, r.TrimLeadingSpace = s.delimiter, lazyQuotes, s.delimiter != '\t'
	cells, err = r.Read()
	used := 0
	for i := range cells {
		if cells[i] = strings.TrimSpace(cells[i]); cells[i] != "" {
			used = i + 1
		}
	}
	return cells[:used], int(r.InputOffset()), err
}

// A table is a scanner that has passed the header.
type table struct {
	scanner
	header         []string
	column, titles int
}

// findHeader reads up to the first row that names the column and is wider than the rows above it, which keeps it from
// taking data for the header. If it fails, the table has the widest row.
func findHeader(s scanner, column string) (t table, err error) {
	err = fmt.Errorf("%w names were found; start the file with a header", errNoColumn)
	for titles := 0; titles <= maxTitleRows && errors.Is(err, errNoColumn); titles++ {
		if r, _ := s.next(); len(r.cells) > len(t.header) {
			t = table{scanner: s, header: r.cells, titles: titles}
			t.column, err = findColumn(r.cells, column)
		}
	}
	return t, err
}

// openTable picks the delimiter that gives the earliest header. If none gives one, the error is that of the widest row.
func openTable(text, column string) (best table, err error) {
	for i, delimiter := range ",;\t|" {
		t, failed := findHeader(scanner{rest: text, delimiter: delimiter}, column)
		if i == 0 || failed == nil && (err != nil || t.lines < best.lines) ||
			err != nil && len(t.header) > len(best.header) {
			best, err = t, failed
		}
	}
	return best, err
}

// tableItems returns one item for each row of a delimited table, with its text from the given column. A malformed row
// becomes an item with an error, so that it does not fail the other rows.
func tableItems(text, column string, notice Notice) (items []Item, err error) {
	t, err := openTable(text, column)
	if err != nil {
		return nil, err
	}
	if t.titles > 0 {
		notice("skipped", fmt.Sprintf("%d %s above the header", t.titles, humanize.Plural(t.titles, "line")))
	}
	var unused lines.UnusedKeys
	var merged []string
	for r, ok := t.next(); ok; r, ok = t.next() {
		item := Item{Line: r.line, Input: strings.TrimSpace(r.raw), Err: r.err}
		switch {
		case r.err != nil:
		case len(r.cells) > len(t.header):
			item.Err = fmt.Errorf("it has %d cells, but the header has %d; quote a text that contains %q",
				len(r.cells), len(t.header), t.delimiter)
		case len(r.cells) > 1 && slices.Equal(r.cells, t.header):
			item.Err = errors.New("it repeats the header")
		default:
			cells := append(r.cells, make([]string, len(t.header)-len(r.cells))...)
			item.Input, item.Text = t.fields(cells), cells[t.column]
			unused.Add(t.otherColumns(cells)...)
		}
		if last := t.lastMergedLine(r); last > 0 {
			merged = append(merged, fmt.Sprint(r.line, "-", last))
		}
		items = append(items, item.checked(r.raw))
	}
	notice.unusedKeys(&unused)
	if len(merged) > maxMergedShown {
		merged = append(merged[:maxMergedShown], fmt.Sprintf("and %d more", len(merged)-maxMergedShown))
	}
	if len(merged) > 0 {
		notice("merged", fmt.Sprintf("quotes join lines that look like rows of their own: %s; "+
			`if a quote is part of a text, write it as "" inside a quoted cell`, strings.Join(merged, ", ")))
	}
	return items, nil
}

// lastMergedLine returns the last line of a row that may have swallowed others between two stray quotes, or zero. Such
// a row is valid CSV, so only the user can tell.
func (t table) lastMergedLine(r row) int {
	raw := strings.TrimRight(r.raw, "\n")
	_, further, isMultiline := strings.Cut(raw, "\n")
	if !isMultiline {
		return 0
	}
	for line := range strings.Lines(further) {
		if strings.Count(line, string(t.delimiter)) >= len(t.header)-1 {
			return r.line + strings.Count(raw, "\n")
		}
	}
	return 0
}

// otherColumns returns the names of a row's cells that are not empty, except for the one with the text.
func (t table) otherColumns(cells []string) (names []string) {
	for i, name := range t.header {
		if i != t.column && cells[i] != "" {
			names = append(names, cmp.Or(name, fmt.Sprint("#", i+1)))
		}
	}
	return names
}

// fields returns a row's cells by name. A name that is empty or repeated gets the number of its column.
func (t table) fields(cells []string) map[string]string {
	fields := map[string]string{}
	for i, name := range t.header {
		if _, repeated := fields[name]; repeated || name == "" {
			name = fmt.Sprint(name, "#", i+1)
		}
		fields[name] = cells[i]
	}
	return fields
}
