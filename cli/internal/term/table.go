package term

import (
	"io"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"
)

const (
	tableWidth = 100
	columnGap  = 2
	// minWrapWidth is the narrowest that a column of text gets. A table that is still too wide stays so.
	minWrapWidth = 16
)

// widthOf returns the width of the command's tables. With -o wide, every row is one line.
func widthOf(c *cli.Context) int {
	if c.String("output") == "wide" {
		return math.MaxInt
	}
	return tableWidth
}

// Table prints rows as an aligned table with a header. It wraps long text, so that the table fits 100 columns.
func Table[T any](out io.Writer, cols []Column[T], rows []T) error {
	return table(out, cols, rows, tableWidth)
}

func table[T any](out io.Writer, cols []Column[T], rows []T, width int) error {
	cells := make([][]string, 1+len(rows))
	for _, col := range cols {
		cells[0] = append(cells[0], strings.ToUpper(col.Head))
		for i, r := range rows {
			s := Clean(col.Cell(r))
			if s == "" {
				s = "-"
			}
			cells[i+1] = append(cells[i+1], s)
		}
	}
	widths := fitColumns(cells, width)
	var b strings.Builder
	for _, row := range cells {
		for more := true; more; {
			var line string
			line, more = nextLine(row, widths)
			b.WriteString(line + "\n")
		}
	}
	_, err := io.WriteString(out, b.String())
	return err
}

// fitColumns returns the width of each column. It narrows the widest ones until the table fits, but never splits a
// word.
func fitColumns(cells [][]string, width int) []int {
	widths, least := make([]int, len(cells[0])), make([]int, len(cells[0]))
	for _, row := range cells {
		for i, s := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(s))
			for word := range strings.FieldsSeq(s) {
				least[i] = max(least[i], utf8.RuneCountInString(word), minWrapWidth)
			}
		}
	}
	total := columnGap * (len(widths) - 1)
	for _, w := range widths {
		total += w
	}
	for fitted := slices.Clone(widths); ; total-- {
		widest := -1
		for i, w := range fitted {
			if w > least[i] && (widest < 0 || w > fitted[widest]) {
				widest = i
			}
		}
		if total <= width || widest < 0 {
			return fitted
		}
		fitted[widest]--
	}
}

// nextLine removes as much from each cell of a row as fits its column, and reports whether text is left.
func nextLine(row []string, widths []int) (_ string, more bool) {
	var b strings.Builder
	for i, s := range row {
		row[i] = ""
		if runes := []rune(s); len(runes) > widths[i] {
			if at := strings.LastIndexByte(string(runes[:widths[i]+1]), ' '); at > 0 {
				s, row[i], more = s[:at], strings.TrimLeft(s[at:], " "), true
			}
		}
		b.WriteString(s + strings.Repeat(" ", max(widths[i]-utf8.RuneCountInString(s), 0)+columnGap))
	}
	return strings.TrimRight(b.String(), " "), more
}
