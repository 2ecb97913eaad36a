package term

import (
	"io"
	"math"
	"slices"
	"strings"

	pretty "github.com/jedib0t/go-pretty/v6/table"
	"github.com/jedib0t/go-pretty/v6/text"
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
	cells := make([]pretty.Row, 1+len(rows))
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
	w := pretty.NewWriter()
	w.SetStyle(pretty.Style{Box: pretty.BoxStyle{PaddingRight: strings.Repeat(" ", columnGap)}})
	var configs []pretty.ColumnConfig
	for i, fitted := range fitColumns(cells, width) {
		configs = append(configs, pretty.ColumnConfig{Number: i + 1, WidthMax: fitted, WidthMaxEnforcer: text.WrapSoft})
	}
	w.SetColumnConfigs(configs)
	for _, row := range cells {
		w.AppendRow(row)
	}
	w.SuppressTrailingSpaces()
	_, err := io.WriteString(out, w.Render()+"\n")
	return err
}

// fitColumns returns the width of each column. It narrows the widest ones until the table fits, but never splits a
// word.
func fitColumns(cells []pretty.Row, width int) []int {
	widths, least := make([]int, len(cells[0])), make([]int, len(cells[0]))
	for _, row := range cells {
		for i, cell := range row {
			s := cell.(string)
			widths[i] = max(widths[i], text.StringWidth(s))
			for word := range strings.FieldsSeq(s) {
				least[i] = max(least[i], text.StringWidth(word), minWrapWidth)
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
