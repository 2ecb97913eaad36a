package term

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"
	"golang.org/x/term"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// Formats lists the values of --output.
var Formats = []string{"table", "wide", "json", "yaml", "name"}

// CheckFormat validates --output.
func CheckFormat(c *cli.Context) error {
	if f := c.String("output"); !slices.Contains(Formats, f) {
		return Usage("", "--output: unknown format %q: use %s", f, strings.Join(Formats, ", "))
	}
	return nil
}

// A Column describes one table column. The first column is the row's name, which is what -o name prints.
type Column[T any] struct {
	Head string
	Cell func(T) string
	Wide bool // shown only with -o wide
	// Money hides the column in a team; see InTeam.
	Money bool
	// Party, if it is set, returns the account or node whose ID the cell shows. Tables add its name.
	Party func(T) record.NodeID
}

// List prints rows in the format selected by --output. Commands print all data through List and Show, so that each
// supports every format. JSON and YAML encode T itself, not the columns.
func List[T any](t Terminal, c *cli.Context, rows []T, cols []Column[T]) error {
	if done, err := t.Encode(c, append([]T{}, rows...)); done {
		return err
	}
	if c.String("output") == "name" {
		for _, r := range rows {
			fmt.Fprintln(t.Out, Clean(cols[0].Cell(r)))
		}
		return nil
	}
	return table(t.Out, withNames(c, visibleColumns(c, cols), rows), rows, widthOf(c))
}

// Show prints one value in the format selected by --output. The table formats print one line per non-empty column.
func Show[T any](t Terminal, c *cli.Context, row T, cols []Column[T]) error {
	if done, err := t.Encode(c, row); done {
		return err
	}
	if c.String("output") == "name" {
		_, err := fmt.Fprintln(t.Out, Clean(cols[0].Cell(row)))
		return err
	}
	w := tabwriter.NewWriter(t.Out, 0, 8, 2, ' ', 0)
	for _, col := range withNames(c, visibleColumns(c, cols), []T{row}) {
		if v := Clean(col.Cell(row)); v != "" {
			fmt.Fprintf(w, "%s\t%s\n", col.Head, v)
		}
	}
	return w.Flush()
}

// ForPeople reports whether --output is a table format, in which a command may print extra tables and charts.
func ForPeople(c *cli.Context) bool {
	return c.String("output") == "table" || c.String("output") == "wide"
}

// Encode prints v and returns true if --output is json or yaml. Otherwise it returns false.
func (t Terminal) Encode(c *cli.Context, v any) (bool, error) {
	format := c.String("output")
	if format != "json" && format != "yaml" {
		return false, nil
	}
	b, err := marshal(v, "")
	if err != nil {
		return true, err
	}
	if format == "yaml" {
		return true, toYAML(t.Out, b)
	}
	_, err = Foreign(t.Out).Write(b) // JSON leaves the control codes above 127 unescaped.
	return true, err
}

// YAML prints v as YAML, with the keys of its JSON encoding.
func (t Terminal) YAML(v any) error {
	b, err := marshal(v, "")
	if err != nil {
		return err
	}
	return toYAML(t.Out, b)
}

// toYAML converts JSON to block-style YAML, preserving key order.
func toYAML(w io.Writer, b []byte) error {
	var n yaml.Node
	if err := yaml.Unmarshal(b, &n); err != nil {
		return err
	}
	setBlockStyle(&n)
	e := yaml.NewEncoder(w)
	e.SetIndent(2)
	if err := e.Encode(&n); err != nil {
		return err
	}
	return e.Close()
}

func setBlockStyle(n *yaml.Node) {
	if len(n.Content) > 0 || n.Kind == yaml.ScalarNode {
		n.Style = 0
	}
	for _, x := range n.Content {
		setBlockStyle(x)
	}
}

func visibleColumns[T any](c *cli.Context, cols []Column[T]) []Column[T] {
	isWide := c.String("output") == "wide"
	inTeam := sync.OnceValue(func() bool { return InTeam(c) })
	return slices.DeleteFunc(slices.Clone(cols), func(col Column[T]) bool {
		return col.Wide && !isWide || col.Money && inTeam()
	})
}

// Live reports whether stderr is a terminal.
func (t Terminal) Live() bool { return IsTerminal(t.Err) }

func IsTerminal(w any) bool {
	if log, ok := w.(*steadyLog); ok {
		w = log.w
	}
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// faint dims a label if the terminal supports that.
func (t Terminal) faint(s string) string {
	if !t.Live() || os.Getenv("NO_COLOR") != "" || os.Getenv("TERM") == "dumb" {
		return s
	}
	return "\x1b[2m" + s + "\x1b[0m"
}

// A Stamp is a timestamp that prints in RFC 3339. The zero value prints as an empty string.
type Stamp record.Millis

// MarshalText returns the time in RFC 3339, UTC.
func (s Stamp) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

func (s Stamp) String() string {
	if s == 0 {
		return ""
	}
	return record.Millis(s).Time().Format(time.RFC3339Nano)
}

// Age returns the time since s in its largest unit, such as "3 min". It is empty for the zero value.
func (s Stamp) Age() string {
	if s == 0 {
		return ""
	}
	return humanize.Age(max(record.At(time.Now())-record.Millis(s), 0))
}

// tablePage is the number of rows aligned together, which bounds memory use for long lists.
const tablePage = 500

// A listing is the streaming form of List. Its output is the same, except that column widths are computed per page.
type listing[T any] struct {
	t      Terminal
	c      *cli.Context
	format string
	cols   []Column[T]
	live   bool // print each row immediately, and JSON as one value per line
	page   []T
	count  int
}

// NewListing returns a streaming form of List. Call Add for each row, then Close.
func NewListing[T any](t Terminal, c *cli.Context, cols []Column[T], live bool) *listing[T] {
	return &listing[T]{t: t, c: c, format: c.String("output"), cols: visibleColumns(c, cols), live: live}
}

func (l *listing[T]) Add(row T) error {
	l.count++
	switch l.format {
	case "json":
		return l.json(row)
	case "yaml":
		b, err := marshal([]T{row}, "")
		if err != nil {
			return err
		}
		return toYAML(l.t.Out, b)
	case "name":
		_, err := fmt.Fprintln(l.t.Out, Clean(l.cols[0].Cell(row)))
		return err
	}
	l.page = append(l.page, row)
	if l.live || len(l.page) == tablePage {
		return l.flush()
	}
	return nil
}

func (l *listing[T]) json(row T) error {
	if l.live {
		b, err := json.Marshal(row)
		if err == nil {
			_, err = Foreign(l.t.Out).Write(append(b, '\n'))
		}
		return err
	}
	b, err := marshal(row, "  ")
	if err != nil {
		return err
	}
	before := ",\n  "
	if l.count == 1 {
		before = "[\n  "
	}
	_, err = io.WriteString(l.t.Out, before+string(bytes.TrimSpace(b)))
	return err
}

// flush prints the buffered page, with a header if it is the first.
func (l *listing[T]) flush() error {
	var b bytes.Buffer
	if err := table(&b, withNames(l.c, l.cols, l.page), l.page, widthOf(l.c)); err != nil {
		return err
	}
	if l.count > len(l.page) {
		b.ReadBytes('\n')
	}
	l.page = l.page[:0]
	_, err := b.WriteTo(l.t.Out)
	return err
}

// Close prints the remaining rows and terminates the output.
func (l *listing[T]) Close() error {
	switch {
	case l.format == "json" && l.live, l.format == "name":
		return nil
	case l.format == "json" && l.count > 0:
		_, err := io.WriteString(l.t.Out, "\n]\n")
		return err
	case (l.format == "json" || l.format == "yaml") && l.count == 0:
		_, err := io.WriteString(l.t.Out, "[]\n")
		return err
	case l.format == "yaml" || l.count > 0 && len(l.page) == 0:
		return nil
	}
	return l.flush()
}

// marshal encodes v as indented JSON, with prefix before every line but the first.
func marshal(v any, prefix string) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent(prefix, "  ")
	err := e.Encode(v)
	return b.Bytes(), err
}
