package filebatch

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"idlemesh/gpu/model/lines"
	"idlemesh/gpu/textfile"
	"idlemesh/mesh/humanize"
)

// A table is a reader that has passed the header.
type table struct {
	*textfile.Table
	header
}

type header struct {
	separator            rune
	names                []string
	line, column, titles int
	width                int  // with any empty cells at the end
	isPadded             bool // Its separators have space around them, so that is no part of a cell.
}

// findHeader returns the first row that names the column and is wider than the rows above it, which keeps it from
// taking data for the header. If it fails, it returns the widest row.
func findHeader(t *textfile.Table, separator rune, column string) (h header, err error) {
	err = fmt.Errorf("%w names were found; start the file with a header", errNoColumn)
	for titles, r := range t.Preview(separator, textfile.MaxTitleRows+1) {
		if names := r.Filled(); len(names) > len(h.names) && errors.Is(err, errNoColumn) {
			h = header{separator: separator, names: names, line: r.Line, titles: titles, width: len(r.Cells)}
			h.isPadded = isPadded(r.Raw, string(separator))
			h.column, err = findColumn(names, column)
		}
	}
	return h, err
}

// isPadded reports whether a row has a space beside a separator, outside its quotes.
func isPadded(row, separator string) bool {
	for i, part := range strings.Split(row, `"`) {
		if i%2 == 0 && (strings.Contains(part, separator+" ") || strings.Contains(part, " "+separator)) {
			return true
		}
	}
	return false
}

// earliestHeader picks the separator that gives the earliest header. If none does, the error is that of the widest row.
func earliestHeader(t *textfile.Table, separators, column string) (best header, err error) {
	for i, separator := range separators {
		h, failed := findHeader(t, separator, column)
		if i == 0 || failed == nil && (err != nil || h.line < best.line) || err != nil && len(h.names) > len(best.names) {
			best, err = h, failed
		}
	}
	return best, err
}

// openTable reads a text up to the first row below its header.
func openTable(text, column string, isTSV bool) (t table, err error) {
	if t.Table, err = textfile.OpenTable(strings.NewReader(text)); err != nil {
		return t, err
	}
	separators := ",;\t|"
	if t.Separator != 0 {
		separators = string(t.Separator)
	}
	t.header, err = earliestHeader(t.Table, separators, column)
	if errors.Is(err, errNoColumn) && t.Comment != "" {
		t.RestoreComment("") // A name may start as a comment does, as in "# of items". Prose has spaces after its commas.
		if h, failed := earliestHeader(t.Table, separators, column); failed == nil && !h.isPadded {
			t.header, err = h, nil
		}
	}
	if err == nil && len(t.names) == 1 {
		err = t.refuseTitle(separators, column)
	}
	t.Separator = t.separator
	for err == nil && t.Line < t.line {
		_, err = t.Next()
	}
	if err != nil {
		return t, err
	}
	t.KeepsSpace = !t.isPadded
	if t.width == 1 {
		t.Separator = textfile.NoSeparator
		t.ExpectOneColumn()
	}
	if t.Separator == '\t' || t.width == 1 && isTSV {
		parts := strings.SplitAfterN(text, "\n", t.Line+1)
		t.IsUnquoted, err = t.isUnquoted(strings.Join(parts[t.Line:], ""))
	}
	return t, err
}

// refuseTitle fails if a header with one name may be a title, because the header of a wider table follows it. That is a
// row which names the column too, above rows that mostly fit it.
func (t table) refuseTitle(separators, column string) error {
	const sampledRows = 20
	for _, separator := range separators {
		rows := t.Preview(separator, textfile.MaxTitleRows+1+sampledRows)
		for i, r := range rows[:min(len(rows), textfile.MaxTitleRows+1)] {
			_, err := findColumn(r.Filled(), column)
			if r.Line > t.line && !errors.Is(err, errNoColumn) && mostlyFit(rows[i+1:], len(r.Filled())) {
				return fmt.Errorf("line %d may be a title above the header on line %d, or the header of a single column; "+
					"remove the title, or put the text on line %[2]d in quotes", t.line, r.Line)
			}
		}
	}
	return nil
}

// mostlyFit reports whether at least half of some rows have several cells, and no more than a header's names.
func mostlyFit(rows []textfile.Row, names int) bool {
	fitting := 0
	for _, r := range rows {
		if len(r.Cells) > 1 && len(r.Filled()) <= names {
			fitting++
		}
	}
	return names > 1 && fitting > 0 && 2*fitting >= len(rows)
}

// isUnquoted reports whether the quotes in the rows of a TSV file are ordinary characters. Some programs quote its
// cells as in CSV, and others never do. It fails if both may be the case, and would give different rows.
func (t table) isUnquoted(rows string) (bool, error) {
	for line := range strings.Lines(rows) {
		// A quoted cell with a tab or a line break shows in a line with a quote. Any other such line is a damaged row.
		if strings.Contains(line, `"`) && strings.Count(line, string(t.Separator)) != t.width-1 {
			return false, nil
		}
	}
	r := csv.NewReader(strings.NewReader(rows))
	r.Comma = t.Separator
	r.FieldsPerRecord = -1
	joined := 0
	for cells, err := r.Read(); err != io.EOF; cells, err = r.Read() {
		if err != nil {
			return true, nil
		}
		if joined == 0 && strings.Contains(strings.Join(cells, ""), "\n") {
			joined, _ = r.FieldPos(0)
		}
	}
	// Any lines fit a single column, so there a doubled quote counts as evidence of quoting.
	if joined > 0 && (t.width > 1 || !strings.Contains(rows, `""`)) {
		return false, fmt.Errorf("line %d: a quote may start a cell of several lines, or be part of a text; "+
			"save the table as .csv or .jsonl", t.Line+joined)
	}
	return false, nil
}

// tableItems returns one item for each row of a delimited table, with its text from the given column. A malformed row
// becomes an item with an error, so that it does not fail the other rows.
func tableItems(text, column string, isTSV bool, notice Notice) (items []Item, err error) {
	t, err := openTable(text, column, isTSV)
	if err != nil {
		return nil, err
	}
	if t.titles > 0 {
		notice("skipped", fmt.Sprintf("%d %s above the header", t.titles, humanize.Plural(t.titles, "line")))
	}
	var unused lines.UnusedKeys
	for r, err := t.Next(); err != io.EOF; r, err = t.Next() {
		if err != nil {
			return nil, err
		}
		r.Cells = r.Filled()
		item := Item{Line: r.Line, Input: strings.TrimSpace(r.Raw), Err: r.Err}
		switch {
		case r.Err != nil:
		case len(r.Cells) > len(t.names):
			item.Err = fmt.Errorf("it has %d cells, but the header has %d; quote a text that contains %q",
				len(r.Cells), len(t.names), t.Separator)
		case len(r.Cells) > 1 && slices.Equal(r.Cells, t.names):
			item.Err = errors.New("it repeats the header")
		default:
			cells := append(r.Cells, make([]string, len(t.names)-len(r.Cells))...)
			item.Input, item.Text = t.fields(cells), cells[t.column]
			unused.Add(t.otherColumns(cells)...)
		}
		items = append(items, item.checked())
	}
	notice.unusedKeys(&unused)
	return items, nil
}

// otherColumns returns the names of a row's cells that are not empty, except for the one with the text.
func (t table) otherColumns(cells []string) (names []string) {
	for i, name := range t.names {
		if i != t.column && cells[i] != "" {
			names = append(names, cmp.Or(name, fmt.Sprint("#", i+1)))
		}
	}
	return names
}

// fields returns a row's cells by name. A name that is empty or repeated gets the number of its column.
func (t table) fields(cells []string) map[string]string {
	fields := map[string]string{}
	for i, name := range t.names {
		if _, repeated := fields[name]; repeated || name == "" {
			name = fmt.Sprint(name, "#", i+1)
		}
		fields[name] = cells[i]
	}
	return fields
}
