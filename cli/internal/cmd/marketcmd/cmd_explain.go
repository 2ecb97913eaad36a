package marketcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/market/auction"
	"idlemesh/mesh/market/explain"
	"idlemesh/mesh/wire"
)

// maxTableRows is how many rows of a long list a table shows. -o wide and -o json show all.
const maxTableRows = 20

// section prints a titled table of the last rows. It prints nothing if there are no rows.
func section[T any](t Commands, c *cli.Context, title string, rows []T, cols []term.Column[T]) error {
	if len(rows) == 0 {
		return nil
	}
	if len(rows) > maxTableRows && c.String("output") != "wide" {
		title, rows = fmt.Sprintf("%s (the last %d of %d; -o wide shows all)",
			title, maxTableRows, len(rows)), rows[len(rows)-maxTableRows:]
	}
	fmt.Fprintf(t.Out, "\n%s\n", title)
	return term.List(t.Terminal, c, rows, cols)
}

func formatTime(at record.Millis) string { return at.Time().Local().Format("Jan 02 15:04:05") }

func creditsIf(known bool, a record.Amount) string {
	if !known {
		return ""
	}
	return humanize.Credits(a)
}

// ExplainJob implements `meshctl job explain`.
func (t Commands) ExplainJob(ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo) error {
	j, err := explain.OfJob(ctx, cl, info.Job)
	if err != nil {
		return err
	}
	err = term.Show(t.Terminal, c, j, []term.Column[explain.Job]{
		{Head: "job", Cell: func(j explain.Job) string { return j.Job }},
		{Head: "waits", Cell: func(j explain.Job) string { return j.Waiting }},
	})
	if err != nil || !term.ForPeople(c) {
		return err
	}
	err = section(t, c, "events", j.Events, []term.Column[explain.Event]{
		{Head: "time", Cell: func(e explain.Event) string { return formatTime(e.Time) }},
		{Head: "event", Cell: func(e explain.Event) string { return e.Text }},
	})
	for i, a := range j.Auctions {
		if wide := c.String("output") == "wide"; wide || i == 0 || i == len(j.Auctions)-1 {
			if !wide {
				a.Bids = a.Bids[:min(len(a.Bids), maxTableRows)]
			}
			title := fmt.Sprintf("auction %d of %d", i+1, len(j.Auctions))
			if !cl.IsTeam() {
				title += ", in cr per GPU-hour (score: the ask, plus risk and distance)"
			}
			err = cmp.Or(err, section(t, c, title, a.Bids, bidColumns()))
		}
	}
	return cmp.Or(err, section(t, c, "nodes not invited to bid", j.Out, []term.Column[explain.Out]{
		term.PartyColumn("node", func(o explain.Out) record.NodeID { return o.Node }),
		{Head: "device", Cell: func(o explain.Out) string { return term.Device(o.Device) }},
		{Head: "why", Cell: func(o explain.Out) string { return o.Why }},
	}), section(t, c, "relaxing these flags would add nodes", j.Relax, []term.Column[explain.Relaxation]{
		{Head: "with", Cell: func(r explain.Relaxation) string { return r.Flags }},
		{Head: "nodes", Cell: func(r explain.Relaxation) string { return fmt.Sprint(r.Nodes) }},
		{Head: "from cr/gpu-h", Money: true, Cell: func(r explain.Relaxation) string { return humanize.Credits(r.Ask) }},
	}), t.drawTime(c, j.Time))
}

func bidColumns() []term.Column[explain.Bid] {
	return []term.Column[explain.Bid]{
		term.PartyColumn("node", func(b explain.Bid) record.NodeID { return b.Node }),
		{Head: "device", Cell: func(b explain.Bid) string { return term.Device(b.Device) }},
		{Head: "ask", Money: true, Cell: func(b explain.Bid) string { return humanize.Credits(b.Ask) }},
		{Head: "reliability", Cell: func(b explain.Bid) string { return term.Reliability(b.Reliability) }},
		{Head: "score", Money: true, Cell: func(b explain.Bid) string { return humanize.Credits(b.Score) }},
		{Head: "result", Cell: func(b explain.Bid) string { return b.Result }},
		{Head: "paid", Money: true, Cell: func(b explain.Bid) string { return creditsIf(b.Result == explain.Won, b.Paid) }},
	}
}

func (t Commands) drawTime(c *cli.Context, spent explain.Time) error {
	type phase struct {
		name string
		took record.Millis
	}
	rows := []phase{
		{"waiting", spent.Waiting}, {"cut short", spent.Cut}, {"staging", spent.Staging}, {"running", spent.Running},
		{"returning", spent.Returning},
	}
	longest := max(spent.Waiting, spent.Cut, spent.Staging, spent.Running, spent.Returning)
	return section(t, c, "where the tasks' time went",
		slices.DeleteFunc(rows, func(p phase) bool { return p.took <= 0 }), []term.Column[phase]{
			{Head: "phase", Cell: func(p phase) string { return p.name }},
			{Head: "time", Cell: func(p phase) string { return humanize.Span(p.took) }},
			{Head: "", Cell: func(p phase) string { return term.Bar(record.Amount(p.took), record.Amount(longest)) }},
		})
}

// ExplainNodeCommand returns `meshctl node explain`.
func (t Commands) ExplainNodeCommand() *cli.Command {
	return &cli.Command{
		Name:      "explain",
		Usage:     "Explain why a node is idle and what a lower minimum price would have earned (default: this node)",
		ArgsUsage: "[NODE]",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "since", Value: "24h", Usage: "Cover the past `TIME`, such as 12h or 7d, up to 30d"},
		},
		Description: "meshctl node explain\nmeshctl node explain --since 7d -o json",
		Action:      term.WithOperands(0, 1, t.explainNode),
	}
}

func (t Commands) explainNode(c *cli.Context, args []string) error {
	now := time.Now().UTC()
	start, err := humanize.ParseTime(c.String("since"), now, humanize.Past)
	if err != nil {
		return term.Usage("", "node explain: --since: %v", err)
	}
	back := now.Sub(start)
	if back <= 0 || back > auction.Retention {
		return term.Usage("", "node explain: --since: %q: expected a time in the last 30d, such as 24h",
			c.String("since"))
	}
	id, err := t.nodeNamed(c, args)
	if err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		var own *wire.Offer
		if len(args) == 0 {
			own = localnode.OwnOffer(ctx, c, cl.Mesh())
		}
		n, err := explain.OfNode(ctx, cl, id, own, record.At(time.Now().Add(-back)))
		if err != nil {
			return err
		}
		return t.printNode(c, n)
	})
}

func (t Commands) printNode(c *cli.Context, n explain.Node) error {
	count := map[string]int{}
	for _, x := range n.Chances {
		count[x.Result]++
	}
	err := term.Show(t.Terminal, c, n, []term.Column[explain.Node]{
		term.PartyColumn("node", func(n explain.Node) record.NodeID { return n.Node }),
		{Head: "now", Cell: func(n explain.Node) string { return n.Now }},
		{Head: "in " + c.String("since"), Cell: func(explain.Node) string {
			return fmt.Sprintf("%d won · %d outbid · %d left out · %d given up",
				count[explain.Won], count[explain.Outbid], count[explain.LeftOut], count[explain.GaveUp])
		}},
	})
	if err != nil || !term.ForPeople(c) {
		return err
	}
	title := "auctions"
	if !term.InTeam(c) {
		title += ", in cr per hour of this device"
	}
	return cmp.Or(section(t, c, title, n.Chances,
		[]term.Column[explain.Opportunity]{
			{Head: "time", Cell: func(x explain.Opportunity) string { return formatTime(x.Time) }},
			{Head: "job", Cell: func(x explain.Opportunity) string { return x.Job.JobID() }},
			{Head: "ask", Money: true, Cell: func(x explain.Opportunity) string {
				return creditsIf(x.Result != explain.GaveUp, x.Ask)
			}},
			{Head: "wins at", Money: true, Cell: func(x explain.Opportunity) string {
				return creditsIf(x.WinsAt > 0, x.WinsAt)
			}},
			{Head: "result", Cell: func(x explain.Opportunity) string {
				return strings.TrimSuffix(x.Result+": "+x.Why, ": ")
			}},
		}), section(t, c, "with a lower floor, if the node had been free each time", n.Floors,
		[]term.Column[explain.Floor]{
			{Head: "floor", Cell: func(f explain.Floor) string { return humanize.Credits(f.Floor) }},
			{Head: "more won", Cell: func(f explain.Floor) string { return fmt.Sprint(f.Auctions) }},
			{Head: "more earned", Cell: func(f explain.Floor) string { return humanize.Credits(f.Earned) }},
		}))
}
