package ledgercmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// A usageRow is a row of `ledger report` in a team. Its JSON also has the amounts of any other mesh's rows, at zero.
type usageRow struct {
	ledgerview.Usage
	sumView
}

// reportUsage prints who has used whose devices. If the command names accounts, it prints only their use and that of
// their devices.
func (t Commands) reportUsage(
	ctx context.Context, c *cli.Context, src ledgerview.Source, named []record.NodeID, since, until record.Millis,
) error {
	scr := term.NewScreen(t.Terminal)
	reader := ledgerview.UsageReader{Since: since, Until: until}
	reader.Progress = func(done, total uint64) { scr.At("ledger", done, total, "") }
	all, err := reader.Read(ctx, src)
	scr.Close()
	if err != nil {
		return err
	}
	accounts, err := accountsOfKeys(ctx, src, named)
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(u ledgerview.Usage) bool {
		return c.Args().Present() && !slices.Contains(accounts, u.Member) && !slices.Contains(accounts, u.Owner)
	})
	if c.String("as") == "csv" {
		return ledgerview.WriteUsageCSV(ctx, t.Out, src, all)
	}
	var rows []usageRow
	for _, u := range all {
		rows = append(rows, usageRow{u, sumView{Month: u.Month, Party: u.Member}})
	}
	return term.List(t.Terminal, c, rows, usageColumns())
}

// accountsOfKeys returns the given IDs, and the accounts of those that are keys.
func accountsOfKeys(ctx context.Context, src ledgerview.Source, ids []record.NodeID) ([]record.NodeID, error) {
	all := slices.Clone(ids)
	for _, id := range ids {
		b, err := src.BalanceAt(ctx, id, 0)
		if err != nil {
			return nil, err
		}
		all = append(all, b.Account)
	}
	return all, nil
}

func usageColumns() []term.Column[usageRow] {
	node := term.PartyColumn("node", func(r usageRow) record.NodeID { return r.Node })
	node.Wide = true
	return []term.Column[usageRow]{
		{Head: "month", Cell: func(r usageRow) string { return r.Month }},
		term.PartyColumn("member", func(r usageRow) record.NodeID { return r.Member }),
		term.PartyColumn("owner", func(r usageRow) record.NodeID { return r.Owner }),
		node,
		{Head: "device", Cell: func(r usageRow) string { return r.Device }},
		{Head: "attempts", Cell: func(r usageRow) string { return fmt.Sprint(r.Attempts) }},
		{Head: "time", Cell: func(r usageRow) string { return humanize.Span(r.Time) }},
		{Head: "work", Cell: func(r usageRow) string { return humanize.Work(r.Work) }},
	}
}
