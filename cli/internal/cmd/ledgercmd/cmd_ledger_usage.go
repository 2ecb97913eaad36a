package ledgercmd

import (
	"context"
	"encoding/csv"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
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
	var rows []usageRow
	for _, u := range all {
		if !c.Args().Present() || slices.Contains(accounts, u.Member) || slices.Contains(accounts, u.Owner) {
			rows = append(rows, usageRow{u, sumView{Month: u.Month, Party: u.Member}})
		}
	}
	if c.String("as") == "csv" {
		return t.usageCSV(rows, namesOf(ctx, src, rows))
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

// namesOf returns the names of the rows' accounts. A local copy of the ledger gives none.
func namesOf(ctx context.Context, src ledgerview.Source, rows []usageRow) map[record.NodeID]string {
	cl, ok := src.(*client.Client)
	if !ok {
		return nil
	}
	var ids []record.NodeID
	for _, r := range rows {
		ids = append(ids, r.Member, r.Owner)
	}
	return localnode.Names(ctx, cl, ids...)
}

func (t Commands) usageCSV(rows []usageRow, names map[record.NodeID]string) error {
	lines := [][]string{
		{"month", "member", "member_name", "owner", "owner_name", "node", "device", "attempts", "seconds", "gpu_seconds"},
	}
	for _, r := range rows {
		lines = append(lines, []string{
			r.Month, r.Member.String(), term.CSVCell(names[r.Member]), r.Owner.String(), term.CSVCell(names[r.Owner]),
			r.Node.String(), term.CSVCell(r.Device), fmt.Sprint(r.Attempts),
			fmt.Sprintf("%.3f", r.Time.Duration().Seconds()), fmt.Sprintf("%.6f", float64(r.Work)/1e9),
		})
	}
	return csv.NewWriter(t.Out).WriteAll(lines)
}
