package marketcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/market/auction"
	"idlemesh/mesh/market/explain"
	"idlemesh/mesh/wire"
)

func (t Commands) auditCommand() *cli.Command {
	return &cli.Command{
		Name: "audit", Usage: "Verify a job's auction by recomputing the result from the ledger and the signed bids",
		ArgsUsage:   "JOB",
		Description: "meshctl market audit j-5wq2k7rn\nmeshctl market audit j-5wq2k7rn -o json",
		Action:      term.WithOperands(1, 1, t.audit),
	}
}

func (t Commands) audit(c *cli.Context, args []string) error {
	prefix, err := jobspec.JobPrefix(args[0])
	if err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		job, err := jobspec.FindJobIn(cl.Query(ctx, wire.QueryRequest{Kind: record.TypeJob}), prefix)
		if err != nil {
			return err
		}
		scr := term.NewScreen(t.Terminal)
		found, head, err := explain.Audit(ctx, cl, job, func(done, total uint64) { scr.At("ledger", done, total, "") })
		scr.Close()
		if err != nil {
			return err
		}
		if err := term.List(t.Terminal, c, found, findingColumns()); err != nil {
			return err
		}
		if i := slices.IndexFunc(found, func(f auction.Finding) bool { return f.Fault != "" }); i >= 0 {
			return &wire.Error{Code: wire.Unverified,
				Text: fmt.Sprintf("market audit: the lease in entry %d: %s", found[i].Entry, found[i].Fault),
				Next: "meshctl ledger prove " + fmt.Sprint(found[i].Entry) +
					" exports a proof of the lease; gateways keep auction records for 30 days"}
		}
		t.State("checked", fmt.Sprintf("%d %s, against all %d entries under the keepers' signed tree head",
			len(found), humanize.Plural(len(found), "lease"), head.Size))
		t.State("trusted", "the gateway's signed round-trip times, uptimes and tie-breaks, and that it omitted no bid")
		return nil
	})
}

func findingColumns() []term.Column[auction.Finding] {
	return []term.Column[auction.Finding]{
		{Head: "entry", Cell: func(f auction.Finding) string { return fmt.Sprint(f.Entry) }},
		{Head: "task", Cell: func(f auction.Finding) string { return fmt.Sprint(f.Shard) }},
		term.PartyColumn("node", func(f auction.Finding) record.NodeID { return f.Node }),
		{Head: "bids", Cell: func(f auction.Finding) string { return fmt.Sprint(f.Bids) }},
		{Head: "void", Cell: func(f auction.Finding) string { return fmt.Sprint(f.Void) }},
		{Head: "rate", Money: true, Cell: func(f auction.Finding) string { return humanize.Credits(f.Rate) }},
		{Head: "computed", Money: true, Cell: func(f auction.Finding) string { return humanize.Credits(f.Computed) }},
		{Head: "result", Cell: func(f auction.Finding) string { return cmp.Or(f.Fault, "ok") }},
	}
}
