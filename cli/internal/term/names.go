package term

import (
	"slices"

	"github.com/urfave/cli/v2"

	"idlemesh/ledger/record"
)

// A Namer returns the names of those accounts and nodes that have one.
type Namer func([]record.NodeID) map[record.NodeID]string

const namerKey = "namer"

// SetNamer makes a command's tables show names from n, or none if n is nil.
func SetNamer(c *cli.Context, n Namer) {
	if c.App != nil && c.App.Metadata != nil {
		c.App.Metadata[namerKey] = n
	}
}

// PartyColumn returns a column that shows a short ID, and in tables also the name.
func PartyColumn[T any](head string, id func(T) record.NodeID) Column[T] {
	return Column[T]{Head: head, Cell: func(v T) string { return id(v).Short() }, Party: id}
}

// Named returns an ID followed by its name, if there is one. The ID comes first, because anyone can take any name.
func Named(id, name string) string {
	if name == "" {
		return id
	}
	return id + " (" + name + ")"
}

// withNames returns columns whose cells include the names of the rows' parties.
func withNames[T any](c *cli.Context, cols []Column[T], rows []T) []Column[T] {
	var ids []record.NodeID
	for _, col := range cols {
		for i := 0; col.Party != nil && i < len(rows); i++ {
			ids = append(ids, col.Party(rows[i]))
		}
	}
	if len(ids) == 0 {
		return cols
	}
	namer, _ := c.App.Metadata[namerKey].(Namer)
	if namer == nil {
		return cols
	}
	names, cols := namer(ids), slices.Clone(cols)
	for i, col := range cols {
		if col.Party != nil {
			cols[i].Cell = func(v T) string { return Named(col.Cell(v), names[col.Party(v)]) }
		}
	}
	return cols
}
