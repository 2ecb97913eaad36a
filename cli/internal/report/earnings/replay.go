package earnings

import (
	"cmp"
	"math"
	"slices"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
	"idlemesh/mesh/market"
	"idlemesh/mesh/provider/policy"
)

// A Seller is a node with a hypothetical device and policy, used for what-if estimates.
type Seller struct {
	Node   record.NodeID
	Device record.Device
	Policy policy.Policy
}

// An Estimate holds what a Seller would have earned, and the forecast that would follow.
type Estimate struct {
	Total    sales.Sum `json:"total"`
	Forecast *Forecast `json:"forecast"`
}

// Estimate replays the sales of the whole mesh and totals what the seller would have earned in the given number of
// most recent days.
func (s Seller) Estimate(mesh []sales.Sale, p record.Params, now time.Time, days int) Estimate {
	won := s.Replay(mesh, p)
	return Estimate{
		Summarize(won, nil, now, days).Total,
		Predict(won, earliest(mesh, record.At(now)), record.At(now), now.Location()),
	}
}

// Replay reruns the auctions behind a mesh's sales and returns the sales that the seller would have won.
//
// In each auction, the seller must beat the original winner's bid. If the seller was the original winner, it must
// beat the price that it was paid. The model assumes that the seller is as close and as reliable as its competitor,
// runs one task at a time, and is never interrupted by its owner. Jobs that found no provider left no sale in the
// ledger, so they are ignored.
func (s Seller) Replay(mesh []sales.Sale, p record.Params) (won []sales.Sale) {
	var demand policy.Demand
	var busyTo record.Millis
	s.Policy.Slots = 1
	for _, sale := range slices.SortedStableFunc(slices.Values(mesh), func(a, b sales.Sale) int {
		return cmp.Compare(a.From, b.From)
	}) {
		s.adjustPrice(&demand, busyTo, sale.From)
		// Skip other nodes' sales that start while the seller is busy. Do not skip the seller's own sales, because it
		// really did run those concurrently. Also skip free and reserved work, which had no auction.
		if sale.From < busyTo && sale.Node != s.Node || sale.Work == 0 || sale.Rate == 0 || sale.Terms == nil ||
			s.Policy.Admit(sale.Tenant, *sale.Terms, sale.From) != nil {
			continue
		}
		ask := s.Policy.InMesh(p.Reserve, s.Device, demand).Ask(demand, sale.From)
		if own, ok := s.bid(sale, ask, p); ok {
			won, busyTo = append(won, own), max(busyTo, own.Until)
		}
	}
	return won
}

// adjustPrice advances the seller's simulated dynamic price to the current time. The seller is treated as busy until
// busyTo and as idle afterwards.
func (s Seller) adjustPrice(d *policy.Demand, busyTo, now record.Millis) {
	const step = 10_000 // ms; the longest interval that one Learn call accounts for
	d.At = cmp.Or(d.At, now)
	if s.Policy.Price.Ceiling == 0 && !s.Policy.DefaultFloor {
		return
	}
	for _, w := range s.Policy.Open(d.At, now) {
		for at := w.From + step; at <= w.Until; at += step {
			var busy uint32
			if at <= busyTo {
				busy = 1
			}
			s.Policy.Learn(d, policy.SensorReading{At: at}, busy)
		}
	}
}

func (s Seller) bid(sale sales.Sale, ask record.Amount, p record.Params) (sales.Sale, bool) {
	now, t := sale.From, market.Task{Job: sale.Job, Terms: *sale.Terms, Work: sale.Work, Tiered: true}
	// Remove the job's reliability and budget limits. The original sale satisfied them, so the seller is assumed to
	// satisfy them too.
	t.Terms.Needs.Reliability, t.Terms.MaxTotal = 0, math.MaxUint64
	me := market.Candidate{ID: s.Node,
		Advert: record.Advert{Expires: now + 1, Ask: ask, Region: s.Policy.Region, Device: s.Device,
			Slots: 1, Free: 1, Windows: s.Policy.Open(now, now+24*hour), Tiers: s.Policy.Sells()}}
	if !market.CanStart(t, me, now, p) {
		return sale, false
	}
	if sale.Node == s.Node { // in a second-price auction the winner's ask does not affect its price
		sale.Ask = ask
		return sale, t.Terms.Tier.Markup(sale.Device.Rate(ask)) <= sale.Rate
	}
	both := map[record.NodeID]market.Candidate{
		me.ID: me, sale.Node: {ID: sale.Node, Advert: record.Advert{Device: sale.Device, Ask: sale.Ask}},
	}
	var bids []market.Bid
	for id, c := range both {
		bids = append(bids, market.Bid{By: id, Job: t.Job, Device: c.Advert.Device, Ask: c.Advert.Ask})
	}
	res, err := market.Decide([]market.Task{t}, bids, func(id record.NodeID) market.Candidate { return both[id] },
		sale.Job, p)
	if err != nil || len(res.Awards) == 0 || res.Awards[0].Bid.By != s.Node {
		return sale, false
	}
	sale.Until = now +
		record.Millis(record.MulDiv(uint64(sale.Until-now), uint64(sale.Device.Speed), uint64(max(s.Device.Speed, 1))))
	sale.Node, sale.Device, sale.Ask, sale.Rate, sale.Lost = s.Node, s.Device, ask, res.Awards[0].Rate, false
	sale.Paid = account.Charge(sale.Rate, sale.Work)
	return sale, true
}
