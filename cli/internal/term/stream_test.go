package term

import (
	"bytes"
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

func formatted(format string) *cli.Context {
	set := flag.NewFlagSet("", flag.ContinueOnError)
	set.String("output", format, "")
	return cli.NewContext(nil, set, nil)
}

// A streamed listing prints the same as List.
func TestListing(t *testing.T) {
	type row struct {
		N    int    `json:"n"`
		Text string `json:"text"`
	}
	cols := []Column[row]{
		{Head: "n", Cell: func(r row) string { return fmt.Sprint(r.N) }},
		{Head: "text", Cell: func(r row) string { return r.Text }},
		{Head: "more", Cell: func(r row) string { return "x" }, Wide: true},
	}
	for _, format := range Formats {
		for _, n := range []int{0, 1, 3, tablePage, 2*tablePage + 1} {
			rows := make([]row, n)
			for i := range rows {
				rows[i] = row{1e6 + i, "<a> & b"}
			}
			var want, got bytes.Buffer
			c := formatted(format)
			if err := List(Terminal{Out: &want}, c, rows, cols); err != nil {
				t.Fatal(err)
			}
			l := NewListing(Terminal{Out: &got}, c, cols, false)
			for _, r := range rows {
				if err := l.Add(r); err != nil {
					t.Fatal(err)
				}
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
			if got.String() != want.String() {
				t.Errorf("%s, %d rows:\n%.300s\nwant\n%.300s", format, n, got.String(), want.String())
			}
		}
	}
	var out bytes.Buffer
	l := NewListing(Terminal{Out: &out}, formatted("json"), cols, true)
	for i := range 2 {
		if err := l.Add(row{N: i}); err != nil {
			t.Fatal(err)
		}
		if lines := strings.Count(out.String(), "\n"); lines != i+1 {
			t.Errorf("%d lines after %d rows", lines, i+1)
		}
	}
}
