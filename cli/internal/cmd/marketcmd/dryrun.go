package marketcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

type quoteView struct {
	Nodes  uint32             `json:"nodes"`
	Fit    uint32             `json:"fit"`
	Others []wire.Count       `json:"others"`
	Low    record.Amount      `json:"low_ucr_per_gpu_hour"`
	High   record.Amount      `json:"high_ucr_per_gpu_hour"`
	Most   record.Amount      `json:"max_total_ucr,omitempty"`
	Offers []wire.NodeOffer   `json:"offers"`
	Tiers  []wire.TierOutlook `json:"tiers"`
	Near   []distanceView     `json:"near,omitempty"`
	Work   *Work              `json:"work,omitempty"`
	Rent   *rentQuote         `json:"rent,omitempty"` // nil if the job's tier pays no rent
	// PriceUnknown says that Low and High are zero because no node could be priced, and not because the job is free.
	PriceUnknown bool `json:"price_unknown,omitempty"`
	// Team says that the mesh is a team, in which the job is free.
	Team bool `json:"team,omitempty"`
	forecastView
}

// A Work is the metered usage of all tasks of a job, measured before it is submitted.
type Work struct {
	Total   record.Work `json:"total"`   // what the bill will show: the kernels plus the converted fuel
	Kernels record.Work `json:"kernels"` // time of the kernels on the reference GPU
	FLOP    uint64      `json:"flop"`
	Fuel    uint64      `json:"fuel"`
	// Estimated says that only some of the job's samples were metered.
	Estimated bool `json:"estimated,omitempty"`
	// Exchange is set for data-parallel training.
	Exchange *Exchange `json:"exchange,omitempty"`
	// ByPrecision is set for a job that can compute in float32 or in int8.
	ByPrecision *Precisions `json:"by_precision,omitempty"`
}

// Precisions holds a job's total work in each precision. The one that the job does not have is an estimate.
type Precisions struct {
	Float32 record.Work `json:"float32"`
	Int8    record.Work `json:"int8"`
}

// otherPrecisionText formats the work and the cost in the precision that the job does not have, or returns "".
func (w *Work) otherPrecisionText(low, high record.Amount) string {
	if w == nil || w.ByPrecision == nil {
		return ""
	}
	name, total := "int8", w.ByPrecision.Int8
	if total == w.Total {
		name, total = "float32", w.ByPrecision.Float32
	}
	return fmt.Sprintf("about %.3f GPU-ms%s with -precision %s", float64(total)/1e6, costText(total, low, high), name)
}

// costText returns the cost of some work as the end of a line, or "" if there are no rates.
func costText(total record.Work, low, high record.Amount) string {
	if high == 0 {
		return ""
	}
	return " · " + priceRange(account.Charge(low, total), account.Charge(high, total)) + " cr"
}

// text formats the work and its cost at the given rates. It returns "" for nil.
func (w *Work) text(low, high record.Amount) string {
	if w == nil {
		return ""
	}
	s := fmt.Sprintf("%.3f GPU-ms (%d FLOP, %d fuel)", float64(w.Total)/1e6, w.FLOP, w.Fuel)
	if w.Estimated {
		s = "about " + s
	}
	return s + costText(w.Total, low, high)
}

// DryRun prints the nodes that could run a job and their prices. If no node can run it, DryRun returns the same error
// as a real submission.
func (t Commands) DryRun(ctx context.Context, c *cli.Context, cl *client.Client, r client.Request) error {
	return t.DryRunNear(ctx, c, cl, r, client.Survey{})
}

// DryRunNear is like DryRun, and also prints the round trips of a survey.
func (t Commands) DryRunNear(
	ctx context.Context, c *cli.Context, cl *client.Client, r client.Request, s client.Survey,
) error {
	return t.DryRunWork(ctx, c, cl, r, s, nil)
}

// DryRunWork is like DryRunNear, and also prints the job's work unless that is nil.
func (t Commands) DryRunWork(
	ctx context.Context, c *cli.Context, cl *client.Client, r client.Request, s client.Survey, work *Work,
) error {
	return t.DryRunPlan(ctx, c, cl, r, Plan{Survey: s, Work: work})
}

// DryRunPlan prints the nodes that could run a job and their prices, along with the plan's estimates. If no node can
// run the job, it returns the same error as a real submission. A refusal in the plan's forecast is not an error.
func (t Commands) DryRunPlan(ctx context.Context, c *cli.Context, cl *client.Client, r client.Request, p Plan) error {
	m, err := readMarket(ctx, cl, r, p.Forecast)
	if err != nil {
		return err
	}
	q, offers, tiers := m.quote, m.offers, m.tiers
	rent, err := quoteRent(ctx, cl, r, q, offers)
	if err != nil {
		return err
	}
	v := quoteView{
		q.Auction.Nodes, q.Auction.Fit, append([]wire.Count{}, q.Auction.Others...), q.Low, q.High,
		r.MaxTotal, offers, tiers, distanceViews(p.Survey), p.Work, rent,
		m.isPriceUnknown() && !cl.IsTeam(), cl.IsTeam(), p.view(offers, r.Shards),
	}
	if p.Forecast != nil {
		v.Most = p.Forecast.MaxTotal
	}
	if r.Elastic {
		supply, err := supplyOf(ctx, cl, offers)
		if err != nil {
			return err
		}
		v.refuse(supply.refusal(r.Shards))
		if p.Work != nil && p.Work.Exchange != nil {
			v.addExchange(p.Work, offers, supply, r.Shards)
		}
	}
	failure := noMatch(q, r)
	v.refuse(failure)
	err = term.Show(t.Terminal, c, v, quoteColumns(q.Auction))
	if err == nil && len(offers) > 0 && term.ForPeople(c) {
		if v.Team { // The estimates help to weigh the tiers' prices.
			tiers = nil
		}
		fmt.Fprintln(t.Out)
		err = cmp.Or(term.List(t.Terminal, c, offers, offerColumns[:]),
			section(t, c, "round trips from you, nearest first", v.Near[:min(len(v.Near), maxTableRows)],
				distanceColumns[:]),
			section(t, c, "estimates for a task of one GPU-minute, or of --timeout if that is shorter", tiers,
				tierColumns[:]))
	}
	if r.Verify && !v.Team {
		t.State("verify", "every task is recomputed, which doubles these prices")
	}
	switch {
	case err != nil:
		return err
	case failure != nil:
		return failure
	case v.Refusal != nil:
		t.State("refusal", term.Clean(v.Refusal.Message))
	case r.Overflow < 0:
		t.State("overflow", "never: the job waits for your own or reserved nodes and uses no others")
	}
	return nil
}

// noMatch returns the error of a job that too few nodes fit, or nil.
func noMatch(q wire.QuoteReply, r client.Request) error {
	switch a := q.Auction; {
	case q.Err != nil:
		return q.Err
	case r.Pool && !r.Elastic && a.Fit < r.Shards:
		err := wire.Refuse(wire.NoMatch, market.TooFewForPool(int(r.Shards), int(a.Fit), int(a.Nodes)))
		if a.Fit > 0 {
			err.Next = market.SmallerPool(int(a.Fit))
		}
		return err
	}
	return nil
}

func quoteColumns(a wire.Auction) []term.Column[quoteView] {
	return []term.Column[quoteView]{
		{Head: "fit", Cell: func(v quoteView) string { return term.Fit(a) }},
		{Head: "price", Money: true, Cell: func(v quoteView) string {
			if v.Fit == 0 {
				return ""
			}
			if v.PriceUnknown {
				return "unknown until a node is free; at most --max-price"
			}
			return priceRange(v.Low, v.High) + " cr per GPU-hour of work"
		}},
		{Head: "work", Cell: func(v quoteView) string { return v.Work.text(v.Low, v.High) }},
		{Head: "or", Cell: func(v quoteView) string { return v.Work.otherPrecisionText(v.Low, v.High) }},
		{Head: "duration", Cell: quoteView.durationText},
		{Head: "exchange", Cell: quoteView.exchangeText},
		{Head: "device memory", Cell: quoteView.memoryText},
		{Head: "upload", Cell: quoteView.uploadText},
		{Head: "format", Cell: func(v quoteView) string { return v.Format }},
		{Head: "results", Cell: quoteView.resultsText},
		{Head: "checks", Cell: func(v quoteView) string { return v.checksText(v.Team) }},
		{Head: "rent", Cell: func(v quoteView) string { return v.Rent.priceText() }},
		{Head: "billed for", Cell: func(v quoteView) string { return v.Rent.basisText() }},
		{Head: "max total", Cell: func(v quoteView) string {
			if v.Most == 0 {
				return ""
			}
			return humanize.Credits(v.Most) + " cr"
		}},
	}
}

func priceRange(low, high record.Amount) string {
	return strings.Join(slices.Compact([]string{humanize.Credits(low), humanize.Credits(high)}), " to ")
}

var offerColumns = [...]term.Column[wire.NodeOffer]{
	term.PartyColumn("node", func(o wire.NodeOffer) record.NodeID { return o.Node }),
	{Head: "device", Cell: func(o wire.NodeOffer) string {
		if len(o.Devices) > 1 {
			return fmt.Sprintf("%s and %d more", term.Device(o.Device), len(o.Devices)-1)
		}
		return term.Device(o.Device)
	}},
	{Head: "asks", Money: true, Cell: func(o wire.NodeOffer) string { return humanize.Credits(o.Rate) + " cr/GPU-h" }},
	{Head: "time per gpu-minute", Cell: func(o wire.NodeOffer) string { return humanize.Span(o.Time) }},
	{Head: "fits", Cell: func(o wire.NodeOffer) string {
		if len(o.Why) == 0 {
			return "yes"
		}
		return "no: " + strings.Join(o.Why, "; ")
	}},
}

var tierColumns = [...]term.Column[wire.TierOutlook]{
	{Head: "tier", Cell: func(o wire.TierOutlook) string { return o.Tier.String() }},
	{Head: "nodes", Cell: func(o wire.TierOutlook) string { return fmt.Sprint(o.Fit) }},
	{Head: "cr/gpu-h", Cell: func(o wire.TierOutlook) string {
		if o.Fit == 0 {
			return ""
		}
		return priceRange(o.Low, o.High)
	}},
	{Head: "wait", Cell: func(o wire.TierOutlook) string {
		switch {
		case o.Wait < 0:
			return "unknown"
		case o.Wait == 0:
			return "none"
		}
		return "about " + humanize.Span(o.Wait)
	}},
	{Head: "first-try success", Cell: func(o wire.TierOutlook) string { return fmt.Sprintf("%d %%", o.Chance/10_000) }},
}
