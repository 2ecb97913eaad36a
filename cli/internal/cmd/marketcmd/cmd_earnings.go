package marketcmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/report/earnings"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/provider/history"
	"idlemesh/mesh/provider/policy"
)

// EarningsCommand returns `meshctl node earnings`.
func (t Commands) EarningsCommand() *cli.Command {
	return &cli.Command{
		Name: "earnings", Usage: "Show a node's earnings and a forecast for next week (default: this node)",
		ArgsUsage: "[NODE]",
		Flags: []cli.Flag{daysFlag(14), &cli.StringFlag{
			Name:  "as",
			Usage: "Export the daily earnings in `FORMAT` (csv); add -o wide for more columns",
		},
			&cli.StringFlag{
				Name:  "policy",
				Usage: "Also estimate what the policy in `FILE` would have earned in past auctions",
			}},
		Description: "meshctl node earnings\n" +
			"meshctl node earnings --days 90 --as csv -o wide\n" +
			"meshctl node earnings --policy nights.yaml",
		Action: term.WithOperands(0, 1, t.nodeEarnings),
	}
}

type earningsView struct {
	Node record.NodeID `json:"node"`
	earnings.Report
	WithPolicy *earnings.Estimate `json:"with_policy,omitempty"`
}

func (t Commands) nodeEarnings(c *cli.Context, args []string) error {
	if err := term.RefuseEncoding(c, "as"); err != nil {
		return err
	}
	switch as, days := c.String("as"), c.Uint("days"); {
	case as != "" && as != "csv":
		return term.Usage("", "node earnings: --as: unknown format %q: use csv", as)
	case as != "" && c.IsSet("policy"):
		return term.Usage("meshctl node earnings --policy FILE -o json",
			"node earnings: --as csv cannot be used with --policy")
	case days < 1 || days > 3660:
		return term.Usage("", "--days: %d: must be between 1 and 3660", days)
	}
	node, err := t.nodeNamed(c, args)
	if err != nil {
		return err
	}
	v, err := t.readEarnings(c, node)
	if err != nil {
		return err
	}
	if c.String("as") == "csv" {
		return v.WriteCSV(t.Out, c.String("output") == "wide")
	}
	if done, err := t.Encode(c, v); done {
		return err
	}
	if err := t.printDays(c, v.Report); err != nil || c.String("output") == "name" {
		return err
	}
	_, err = fmt.Fprint(t.Out, v.charts(), v.summary())
	return err
}

func (t Commands) readEarnings(c *cli.Context, node record.NodeID) (v earningsView, _ error) {
	now, days := time.Now(), int(c.Uint("days"))
	since, seller, whose := earnings.Since(now, days), earnings.Seller{Node: node}, node
	if c.IsSet("policy") {
		text, err := term.ReadFileLimit(c.String("policy"), localnode.MaxSmall)
		whose = record.NodeID{}
		if err == nil {
			seller.Policy, err = policy.Parse(text)
		}
		if err != nil {
			return v, term.Usage("", "node earnings: --policy: %v", term.PlainError(err))
		}
	}
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	err := localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		all, err := cl.Sales(ctx, whose, since, func(at record.Millis) {
			scr.At("ledger", uint64(at-since), uint64(record.At(now)-since), "reading leases")
		})
		if err != nil {
			return err
		}
		own := slices.DeleteFunc(slices.Clone(all), func(s sales.Sale) bool {
			return c.IsSet("policy") && s.Node != node
		})
		lines, err := ownHistory(c, node, since)
		v.Node, v.Report = node, earnings.Summarize(own, lines, now, days)
		if err != nil || !c.IsSet("policy") {
			return err
		}
		if seller.Policy.Tenants, err = ledgerview.TenantKeys(ctx, cl, seller.Policy.Tenants, all); err != nil {
			return err
		}
		if seller.Device, err = deviceOf(ctx, cl, node, own); err == nil {
			v.WithPolicy = new(seller.Estimate(all, cl.Mesh().Value.Params, now, days))
		}
		return err
	})
	return v, err
}

// ownHistory returns the device history of the local node, or nil for any other node.
func ownHistory(c *cli.Context, node record.NodeID, since record.Millis) ([]history.Line, error) {
	if own, err := ownNode(c); err != nil || own != node {
		return nil, err
	}
	home, err := localnode.Home(c)
	if err != nil {
		return nil, err
	}
	return localnode.ReadHistory(home, since)
}

// deviceOf returns the device that a node advertises or, if the node is offline, the device in its latest sale.
func deviceOf(ctx context.Context, cl *client.Client, node record.NodeID, own []sales.Sale) (record.Device, error) {
	for n, err := range cl.Nodes(ctx) {
		if err != nil || n.ID == node {
			return n.Offer.Device, err
		}
	}
	if len(own) == 0 {
		return record.Device{}, &term.Refusal{
			Status: 5,
			Text:   "node earnings: the node's device is unknown, because the node is offline and has no past leases",
			Next:   "meshctl node run",
		}
	}
	return own[len(own)-1].Device, nil
}

func (t Commands) printDays(c *cli.Context, r earnings.Report) error {
	type day = earnings.Day
	best := slices.MaxFunc(r.Days, func(a, b day) int { return cmp.Compare(a.Paid, b.Paid) }).Paid
	return term.List(t.Terminal, c, r.Days, []term.Column[day]{
		{Head: "day", Cell: func(d day) string { return d.Day }},
		{Head: "leases", Cell: func(d day) string { return fmt.Sprint(d.Leases) }},
		{Head: "lost", Cell: func(d day) string { return fmt.Sprint(d.Lost) }},
		{Head: "busy", Cell: func(d day) string { return humanize.Span(d.Busy) }},
		{Head: "offered", Wide: true, Cell: func(d day) string { return humanize.Span(d.Use.Offered) }},
		{Head: "fill", Wide: true, Cell: func(d day) string { return fmt.Sprintf("%.0f %%", 100*d.Use.Fill()) }},
		{Head: "hand-backs", Wide: true, Cell: func(d day) string { return fmt.Sprint(d.HandBacks) }},
		{Head: "electricity", Wide: true, Cell: func(d day) string { return humanize.Credits(d.Use.Electricity) }},
		{Head: "paid", Cell: func(d day) string { return humanize.Credits(d.Paid) }},
		{Head: "", Cell: func(d day) string { return term.Bar(d.Paid, best) }},
	})
}

func (v earningsView) charts() string {
	if v.Total.Leases == 0 {
		return ""
	}
	hours := map[int]record.Amount{}
	for hour, sum := range v.ByHour {
		hours[hour] = sum.Paid
	}
	text := fmt.Sprintf("\n%s cr before fees, by hour of the week (%s)\n%s\nby tier and length\n",
		humanize.Credits(v.Total.Paid), time.Now().Format("MST"), term.Week(hours))
	for _, class := range slices.Sorted(maps.Keys(v.ByClass)) {
		s := v.ByClass[class]
		text += fmt.Sprintf("%-16s %5d %-6s %10s cr  %s\n", class, s.Leases, humanize.Plural(s.Leases, "lease"),
			humanize.Credits(s.Paid), term.Bar(s.Paid, v.Total.Paid))
	}
	return text
}

func (v earningsView) summary() string {
	var b strings.Builder
	say := func(label, format string, a ...any) { fmt.Fprintf(&b, "\n%-13s%s", label, fmt.Sprintf(format, a...)) }
	if u := v.Use; u.Offered > 0 {
		say("sold", "tasks ran for %s of the %s on offer · on average %.0f %% of the slots were busy",
			humanize.Span(u.Sold), humanize.Span(u.Offered), 100*u.Fill())
		say("electricity", "%s", electricityText(u, v.Total.Paid))
	}
	median, longest, late := v.HandBackTimes()
	if len(v.HandBacks) > 0 {
		say("hand-backs", "%d · median %s, longest %s · %d late",
			len(v.HandBacks), humanize.Span(median), humanize.Span(longest), late)
	}
	say("next week", "%s", forecastText(v.Forecast))
	if f := v.Forecast; f != nil && f.Past != nil {
		say("last week", "%s cr · forecast error %s for the week, %s per hour (RMS)", humanize.Credits(f.Past.Paid),
			humanize.Credits(f.Past.Forecast.Week), humanize.Credits(f.Past.Forecast.RMS))
		say("", "naive forecast (repeat the previous week): error %s and %s",
			humanize.Credits(f.Past.Naive.Week), humanize.Credits(f.Past.Naive.RMS))
	}
	if e := v.WithPolicy; e != nil {
		say("with policy", "simulated: %d %s, %s cr in this period, assuming you never reclaimed the device",
			e.Total.Leases, humanize.Plural(e.Total.Leases, "lease"), humanize.Credits(e.Total.Paid))
		say("", "next week: %s", forecastText(e.Forecast))
	}
	return b.String() + "\n"
}

func electricityText(u history.Use, paid record.Amount) string {
	switch {
	case u.Energy == 0:
		return "not measured · without a power sensor, set price.watts in policy.yaml"
	case u.Electricity == 0:
		return fmt.Sprintf("%.3f kWh · set price.electricity in policy.yaml to see the cost", u.KWh())
	case u.Electricity > paid:
		return fmt.Sprintf("%.3f kWh, %s cr · a loss of %s cr",
			u.KWh(), humanize.Credits(u.Electricity), humanize.Credits(u.Electricity-paid))
	}
	return fmt.Sprintf("%.3f kWh, %s cr · a profit of %s cr",
		u.KWh(), humanize.Credits(u.Electricity), humanize.Credits(paid-u.Electricity))
}

func forecastText(f *earnings.Forecast) string {
	switch {
	case f == nil:
		return "no forecast until the node has sold for a day"
	case f.Past == nil:
		return fmt.Sprintf("about %s cr, based on only %d %s; an error estimate needs 14 days",
			humanize.Credits(f.Paid), f.Days, humanize.Plural(f.Days, "day"))
	}
	return fmt.Sprintf("about %s cr, based on %d days", humanize.Credits(f.Paid), f.Days)
}

// nodeNamed returns the node that the first argument names, or else the home's.
func (t Commands) nodeNamed(c *cli.Context, args []string) (id record.NodeID, err error) {
	if len(args) == 0 {
		return ownNode(c)
	}
	if err := ledgerview.CheckID(args[0]); err != nil && !members.IsName(args[0]) {
		return id, term.Usage("meshctl market offers", "node %s: %v", c.Command.Name, err)
	}
	if id, err = record.ParseNodeID(args[0]); err == nil {
		return id, nil
	}
	err = localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) (err error) {
		id, err = ledgerview.FindParty(ctx, cl, args[0], members.Node, localnode.OwnIDs(c)...)
		return err
	})
	return id, err
}

func ownNode(c *cli.Context) (id record.NodeID, err error) {
	dir, err := localnode.Home(c)
	if err != nil {
		return id, err
	}
	key, err := identity.Open(localnode.NodeKeyFile(dir))
	if err != nil {
		return id, err
	}
	return key.ID(), nil
}
