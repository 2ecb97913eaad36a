package marketcmd

import (
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// A jobMarket holds the nodes and the prices that one job would meet.
type jobMarket struct {
	quote  wire.QuoteReply
	offers []wire.NodeOffer
	tiers  []wire.TierOutlook
}

// readMarket returns what the adverts say about a job. With the job's forecast, it also applies the owners' limits.
func readMarket(ctx context.Context, cl *client.Client, r client.Request, f *client.Forecast) (m jobMarket, err error) {
	if m.quote, err = cl.Quote(ctx, r); err != nil {
		return m, err
	}
	if m.offers, err = cl.Offers(ctx, r); err != nil {
		return m, err
	}
	if m.tiers, err = cl.Outlook(ctx, r); err != nil || f == nil {
		return m, err
	}
	declines, err := cl.Declines(ctx, r, *f, m.offers)
	if err != nil || len(declines) == 0 {
		return m, err
	}
	m.exclude(declines)
	if best := slices.IndexFunc(m.offers, fitsWhenFree); best >= 0 {
		r.Needs.Node = m.offers[best].Node
		err = m.reprice(ctx, cl, r)
	}
	return m, err
}

// exclude counts nodes as not fitting, for the given reasons.
func (m *jobMarket) exclude(declines map[record.NodeID]string) {
	for i, o := range m.offers {
		if why, ok := declines[o.Node]; ok {
			m.offers[i].Why = append(o.Why, why)
		}
	}
	slices.SortStableFunc(m.offers, func(a, b wire.NodeOffer) int { return len(a.Why) - len(b.Why) })
	n, a := uint32(len(declines)), &m.quote.Auction
	a.Fit -= min(a.Fit, n)
	a.Others = append(a.Others, wire.Count{N: n, Why: "limits"})
	if a.Fit == 0 {
		m.quote.Low, m.quote.High = 0, 0
	}
	for i, t := range m.tiers {
		if t.Fit > n {
			m.tiers[i].Fit -= n
		} else {
			m.tiers[i] = wire.TierOutlook{Tier: t.Tier, Wait: -1}
		}
	}
}

// isPriceUnknown reports whether the quote's rates are zero only because no price is known. Zero is a real price only
// on the tenant's own nodes.
func (m jobMarket) isPriceUnknown() bool {
	isFree := func(o wire.NodeOffer) bool { return len(o.Why) == 0 && o.Rate == 0 }
	return m.quote.High == 0 && !slices.ContainsFunc(m.offers, isFree)
}

// reprice replaces the quote's expected prices with those for a request that is pinned to the best remaining node. The
// gateway's quote has counted on bids from nodes whose owners' limits exclude the job.
func (m *jobMarket) reprice(ctx context.Context, cl *client.Client, pinned client.Request) error {
	alone, err := readMarket(ctx, cl, pinned, nil)
	if err != nil {
		return err
	}
	m.quote.Low, m.quote.High = alone.quote.Low, max(alone.quote.High, m.quote.High)
	for i, t := range alone.tiers {
		if i < len(m.tiers) && t.Fit > 0 {
			t.Fit = max(t.Fit, m.tiers[i].Fit)
			t.High = max(t.High, m.tiers[i].High)
			m.tiers[i] = t
		}
	}
	return nil
}
