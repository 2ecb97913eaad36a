package ledgercmd

import (
	"fmt"

	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// These are positions in entryColumns.
const (
	kindColumn   = 2
	amountColumn = 5
)

var entryColumns = [...]term.Column[ledgerview.EntryView]{
	{Head: "index", Cell: func(v ledgerview.EntryView) string { return fmt.Sprint(v.Index) }},
	{Head: "time", Cell: func(v ledgerview.EntryView) string { return v.Time.String() }},
	{Head: "kind", Cell: func(v ledgerview.EntryView) string { return v.Kind }},
	term.PartyColumn("author", func(v ledgerview.EntryView) record.NodeID { return v.Author }),
	{Head: "about", Cell: func(v ledgerview.EntryView) string { return v.About() }},
	{Head: "amount", Cell: func(v ledgerview.EntryView) string {
		if v.Amount == 0 && v.Work == 0 && v.Rec == nil {
			return "" // This kind of entry carries no amount.
		}
		return humanize.Credits(v.Amount)
	}, Money: true},
	{Head: "seq", Cell: func(v ledgerview.EntryView) string { return fmt.Sprint(v.Seq) }, Wide: true},
	{Head: "hash", Cell: func(v ledgerview.EntryView) string { return v.Hash.String() }, Wide: true},
}

// entryColumnsOf returns the columns for a ledger's entries. A team's table has the work in place of the amount.
func entryColumnsOf(src ledgerview.Source) []term.Column[ledgerview.EntryView] {
	columns := entryColumns
	if src.Mesh().Value.Params.Team {
		columns[kindColumn].Cell = ledgerview.EntryView.KindInTeam
		columns[amountColumn] = term.Column[ledgerview.EntryView]{Head: "work", Cell: ledgerview.EntryView.WorkText}
	}
	return columns[:]
}
