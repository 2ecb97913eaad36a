// Package marketcmd implements the meshctl commands that show and explain the market.
//
// They cover offers, prices, reservations, auctions, earnings and alerts.
package marketcmd

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/pricing"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// Commands builds this package's commands, which print to the embedded terminal.
type Commands struct{ term.Terminal }

// offerFilters are the job options that select nodes.
var offerFilters = []string{"gpu", "gpus", "min-vram", "max-price", "region", "tier", "min-reliability", "max-rtt"}

// jobFlags returns flags for the named options of `meshctl submit`, plus the extra flags given. The usage text of
// those options does not mention their defaults.
func jobFlags(names []string, more ...cli.Flag) []cli.Flag {
	for _, o := range jobspec.Known {
		if slices.Contains(names, o.Name) {
			usage, _, _ := strings.Cut(o.Usage, " (default:")
			more = append(more, &cli.StringFlag{Name: o.Name, Usage: usage})
		}
	}
	return more
}

func readJobFlags(c *cli.Context, names []string) (*jobspec.Options, error) {
	var settings []jobspec.Setting
	for _, name := range names {
		if c.IsSet(name) {
			settings = append(settings, jobspec.Setting{
				Option: name, Text: c.String(name), Where: "market " + c.Command.Name + ": --" + name,
			})
		}
	}
	wanted, err := jobspec.Read(settings)
	if err != nil {
		return nil, term.Usage("meshctl market "+c.Command.Name+" --help", "%v", err)
	}
	return wanted, nil
}

// MarketCommand returns `meshctl market`.
func (t Commands) MarketCommand() *cli.Command {
	return &cli.Command{Name: "market", Usage: "Show offers and prices, and reserve devices",
		Subcommands: []*cli.Command{
			{
				Name: "offers", Usage: "List the providers that offer compute, cheapest per unit of work first",
				Flags: jobFlags(offerFilters, &cli.StringFlag{
					Name:  "warm",
					Usage: "List only nodes that may have the inputs of `JOB` cached, because they used them in the last 24 hours",
				}),
				Description: "meshctl market offers\nmeshctl market offers --gpu 4090 --min-vram 16GiB --max-price 0.30",
				Action:      term.NoOperands(t.marketOffers),
			},
			{
				Name: "price", Usage: "Show past prices, grouped by device and by hour of the week",
				Flags:       []cli.Flag{daysFlag(28)},
				Description: "meshctl market price\nmeshctl market price --days 7 -o json",
				Action:      term.NoOperands(t.marketPrice),
			},
			t.reserveCommand(), t.reservationsCommand(), t.cancelCommand(), t.auditCommand(), t.simulateCommand(),
		}}
}

type marketOffer struct {
	wire.NodeInfo
	Rate  record.Amount `json:"rate_ucr_per_gpu_hour"`  // the ask in the request's tier
	Price record.Amount `json:"price_ucr_per_gpu_hour"` // what a task would pay now
	Index int           `json:"device_index,omitempty"` // position among the node's devices
	State string        `json:"state"`
}

// matchingOffers returns the node's devices that meet a request, or none if they are fewer than the request needs.
func matchingOffers(n wire.NodeInfo, r client.Request, tariff pricing.Tariff) (all []marketOffer) {
	for i, d := range n.PerDevice() {
		if o := (marketOffer{d, tariff.Ask(d.Offer), tariff.Price(d.Offer), i, ""}); o.meets(r) {
			all = append(all, o)
		}
	}
	if len(all) < r.Needs.DeviceCount() {
		return nil
	}
	return all
}

func (o marketOffer) meets(r client.Request) bool {
	a := record.Advert{Device: o.Offer.Device, Region: o.Offer.Region, Tiers: o.Offer.Tiers}
	return len(a.Tiers) > 0 && market.Meets(r.Needs, cmp.Or(r.Tier, a.Tiers[0]), a, o.RTT, o.Q) &&
		(r.MaxPrice == 0 || o.Rate <= r.MaxPrice)
}

// warmNodes returns the nodes that ran a task with the named job's inputs in the last 24 hours, according to their
// receipts.
func warmNodes(ctx context.Context, cl *client.Client, name string) (map[record.NodeID]bool, error) {
	prefix, err := jobspec.JobPrefix(name)
	if err != nil {
		return nil, err
	}
	job, err := jobspec.FindJob(ctx, cl, prefix)
	if err != nil {
		return nil, err
	}
	body, err := cl.Body(ctx, job.Terms)
	if err != nil {
		return nil, err
	}
	warm := map[record.NodeID]bool{}
	for row, err := range cl.Query(ctx, wire.QueryRequest{
		Kind: record.TypeSettle, Since: record.At(time.Now().Add(-24 * time.Hour)),
	}) {
		if err != nil {
			return nil, err
		}
		if e, err := row.Open(record.TypeSettle); err == nil &&
			e.Value.Settle.Receipt.Value.Inputs == body.InputsRef() {
			warm[e.Value.Settle.Receipt.By()] = true
		}
	}
	return warm, nil
}

func (t Commands) marketOffers(c *cli.Context) error {
	wanted, err := readJobFlags(c, offerFilters)
	if err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		var warm map[record.NodeID]bool
		if c.IsSet("warm") {
			if warm, err = warmNodes(ctx, cl, c.String("warm")); err != nil {
				return err
			}
		}
		rows, all, tariff := []marketOffer{}, 0, pricing.Quote(ctx, cl, wanted.Request)
		for n, err := range cl.Nodes(ctx) {
			if err != nil {
				return err
			}
			all++
			if warm == nil || warm[n.ID] {
				rows = append(rows, matchingOffers(n, wanted.Request, tariff)...)
			}
		}
		slices.SortFunc(rows, func(a, b marketOffer) int {
			return cmp.Or(cmp.Compare(a.Rate, b.Rate), bytes.Compare(a.ID[:], b.ID[:]), a.Index-b.Index)
		})
		if len(rows) == 0 {
			t.State("offers",
				fmt.Sprintf("none of %d %s · meshctl submit --dry-run explains why a node does not fit a job",
					all, humanize.Plural(all, "node")))
		}
		reserve := localnode.ReservePrice(ctx, cl)
		for i, o := range rows {
			if rows[i].State = term.OfferState(o.Offer, reserve); rows[i].State == "free" && reserve > 0 && o.Rate > reserve {
				rows[i].State = "too expensive"
			}
		}
		return term.List(t.Terminal, c, rows, marketOfferColumns(reserve))
	})
}

func marketOfferColumns(reserve record.Amount) (cols []term.Column[marketOffer]) {
	for _, col := range term.NodeColumnsAt(reserve) {
		cols = append(cols, term.Column[marketOffer]{
			Head: col.Head, Wide: col.Wide || col.Head == "rtt", Money: col.Money,
			Cell: func(o marketOffer) string { return col.Cell(o.NodeInfo) },
		})
	}
	cols[slices.IndexFunc(cols, func(c term.Column[marketOffer]) bool { return c.Head == "state" })].Cell =
		func(o marketOffer) string { return o.State }
	cols[0].Party = func(o marketOffer) record.NodeID { return o.ID }
	return slices.Insert(cols, 3, term.Column[marketOffer]{
		Head: "per gpu-h", Money: true, Cell: func(o marketOffer) string { return humanize.Credits(o.Price) },
	})
}

type priceView struct {
	Device string `json:"device"`
	sales.Sum
	ByHour map[int]sales.Sum `json:"by_hour_of_week"` // keyed by hours since Monday 00:00, local time
}

func (t Commands) marketPrice(c *cli.Context) error {
	list, _, err := t.readSales(c, record.NodeID{})
	if err != nil {
		return err
	}
	byDevice, rows := map[string][]sales.Sale{}, []priceView{}
	for _, s := range list {
		name := term.Device(s.Device)
		if isReservation(s) {
			name += ", reserved"
		}
		byDevice[name] = append(byDevice[name], s)
	}
	for name, own := range byDevice {
		rows = append(rows, priceView{name, sales.Total(own), sales.By(own, hourOfWeek)})
	}
	slices.SortFunc(rows, func(a, b priceView) int {
		return cmp.Or(cmp.Compare(b.Paid, a.Paid), cmp.Compare(a.Device, b.Device))
	})
	err = term.List(t.Terminal, c, rows, []term.Column[priceView]{
		{Head: "device", Cell: func(v priceView) string { return v.Device }},
		{Head: "leases", Cell: func(v priceView) string { return fmt.Sprint(v.Leases) }},
		{Head: "paid", Cell: func(v priceView) string { return humanize.Credits(v.Paid) }},
		{Head: "low", Cell: func(v priceView) string { return humanize.Credits(v.Low) }},
		{Head: "median per gpu-h", Cell: func(v priceView) string { return humanize.Credits(v.Median) }},
		{Head: "high", Cell: func(v priceView) string { return humanize.Credits(v.High) }},
	})
	return cmp.Or(err, t.drawWeek(c, "median price per GPU-hour", slices.DeleteFunc(list, isReservation),
		func(s sales.Sum) record.Amount { return s.Median }))
}

// isReservation reports whether a sale is a reservation, whose price was not set by an auction.
func isReservation(s sales.Sale) bool { return s.Job == record.Ref{} }

func daysFlag(days uint) cli.Flag {
	return &cli.UintFlag{
		Name:  "days",
		Value: days,
		Usage: "Cover the last `N` days, including today",
	}
}

func hourOfWeek(s sales.Sale) int { return sales.HourOfWeek(s.From.Time().Local()) }

// readSales reads the sales of one node, or of all nodes if the node ID is zero. The period covers --days days and
// starts at midnight.
func (t Commands) readSales(c *cli.Context, node record.NodeID) (_ []sales.Sale, since time.Time, _ error) {
	days := c.Uint("days")
	if days < 1 || days > 3660 {
		return nil, since, term.Usage("", "--days: %d: must be between 1 and 3660", days)
	}
	year, month, day := time.Now().Date()
	since = time.Date(year, month, day+1-int(days), 0, 0, 0, 0, time.Local)
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	var r sales.Reader
	err := localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		for e, err := range cl.Entries(ctx, wire.QueryRequest{Node: node, Since: record.At(since)}) {
			if err != nil {
				return err
			}
			r.Add(e.Time, e.Value)
			scr.At("ledger", uint64(e.Time-record.At(since)), uint64(time.Since(since).Milliseconds()),
				fmt.Sprintf("%d leases", len(r.Sales)))
		}
		return nil
	})
	return r.Sales, since, err
}

// drawWeek prints a heat map of sales by hour of the week, in the table formats only.
func (t Commands) drawWeek(c *cli.Context, title string, list []sales.Sale, of func(sales.Sum) record.Amount) error {
	if format := c.String("output"); len(list) == 0 || format != "table" && format != "wide" {
		return nil
	}
	hours := map[int]record.Amount{}
	for hour, sum := range sales.By(list, hourOfWeek) {
		hours[hour] = of(sum)
	}
	_, err := fmt.Fprintf(t.Out, "\n%s, by hour of the week (%s)\n%s",
		title, time.Now().Format("MST"), term.Week(hours))
	return err
}
