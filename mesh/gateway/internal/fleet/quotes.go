package fleet

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/rtt"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// A quoteBook is what a quoter needs from the order book.
type quoteBook interface {
	checkNeeds(record.Job, *record.Nearby) error
	quoteFor(market.Task) market.Quote
	offersFor(market.Task) []market.Offer
	estimateFor(market.Task) market.Estimate
	heldOffers(tenant record.NodeID, t market.Task) []market.Offer
	matchesFor(tenant record.NodeID, t market.Task) ([]market.Match, record.Amount, *market.NoMatchError)
	prospectFor(tenant record.NodeID, t market.Task) (_ market.Prospect, holdsNodes bool)
	bookable(record.Needs) []market.Candidate
	deviceCount(record.NodeID) int
	taskSizes([]record.Blob) func(provider record.NodeID) wire.TaskSize
}

// A quoter answers what tenants ask before they submit a job: quotes, offers, the nearest providers, vacancies and
// whether any provider fits. It never changes the order book, and is safe for concurrent use.
type quoter struct {
	env        *env.Env
	book       quoteBook
	rtts       *rtt.Service
	graceUntil record.Millis // until this time, quotes wait for the first advert
	offered    chan struct{} // closed at the first advert
	firstOffer sync.Once
}

// noteOffer ends the wait for the first advert.
func (u *quoter) noteOffer() { u.firstOffer.Do(func() { close(u.offered) }) }

// awaitOffers blocks until the gateway has read the ledger, and then until the first advert arrives or the startup
// grace period ends. While the ledger is being read, leases that ended long ago occupy slots in the order book.
func (u *quoter) awaitOffers(ctx context.Context) error {
	if err := u.env.AwaitReady(ctx); err != nil {
		return err
	}
	select {
	case <-u.offered:
	case <-time.After((u.graceUntil - u.env.Now()).Duration()):
	case <-ctx.Done():
	}
	return nil
}

// quote reports how many nodes match a job and at what price, without opening an escrow.
func (u *quoter) quote(ctx context.Context, c wire.Caller, q wire.QuoteRequest) (wire.QuoteReply, error) {
	t, err := u.quotedTask(ctx, q)
	if err != nil {
		return wire.QuoteReply{}, err
	}
	if err := u.awaitOffers(ctx); err != nil {
		return wire.QuoteReply{}, err
	}
	got := u.book.quoteFor(t)
	rep := wire.QuoteReply{Auction: census(got)}
	rep.Low, rep.High = got.Rates()
	if held := u.book.heldOffers(c.ID, t); len(held) > 0 {
		rep.Low, rep.Auction.Fit = 0, max(rep.Auction.Fit, uint32(len(held)))
	} else if got.NoMatch != nil {
		rep.Err = &wire.Error{Code: wire.NoMatch, Text: got.NoMatch.Error(), Next: got.NoMatch.Advice()}
	}
	return rep, nil
}

// maxOffers is the maximum length of each of the two lists of offers: matching nodes and non-matching nodes. The
// totals in a quote are not limited.
const maxOffers = 20

// listOffers answers a release that does not know the indexes of devices.
func (u *quoter) listOffers(
	ctx context.Context, c wire.Caller, q wire.QuoteRequest, send func(wire.NodeOffer) error,
) error {
	return u.listDeviceOffers(ctx, c, q, func(o wire.NodeOffer) error {
		o.Devices = nil
		return send(o)
	})
}

// listDeviceOffers lists the devices that a quote is based on.
func (u *quoter) listDeviceOffers(
	ctx context.Context, c wire.Caller, q wire.QuoteRequest, send func(wire.NodeOffer) error,
) error {
	t, err := u.quotedTask(ctx, q)
	if err != nil {
		return err
	}
	offers := u.book.offersFor(t)
	held := u.book.heldOffers(c.ID, t)
	offers = slices.Concat(held, slices.DeleteFunc(offers, func(o market.Offer) bool {
		return slices.ContainsFunc(held, func(h market.Offer) bool {
			return h.Node == o.Node && h.Devices&o.Devices != 0
		})
	}))
	listed := map[bool]int{}
	for _, o := range offers {
		fits := len(o.Why) == 0
		if listed[fits]++; listed[fits] > maxOffers {
			continue
		}
		x := wire.NodeOffer{Node: o.Node, Device: o.Device, Rate: o.Rate, Time: o.Time, Why: o.Explain()}
		if u.book.deviceCount(o.Node) > 1 {
			x.Devices = slices.Collect(o.Devices.All())
		}
		if err := send(x); err != nil {
			return err
		}
	}
	return nil
}

// outlook estimates a job's price, waiting time and probability of success in each tier.
func (u *quoter) outlook(
	ctx context.Context, c wire.Caller, q wire.QuoteRequest, send func(wire.TierOutlook) error,
) error {
	t, err := u.quotedTask(ctx, q)
	if err != nil {
		return err
	}
	for t.Terms.Tier = record.Bronze; t.Terms.Tier <= record.Gold; t.Terms.Tier++ {
		o := u.book.estimateFor(t)
		if held := u.book.heldOffers(c.ID, t); len(held) > 0 {
			o = o.WithHeld(len(held))
		}
		if err := send(wire.TierOutlook{
			Tier: t.Terms.Tier, Fit: uint32(o.Fits + o.Busy), Low: o.Low, High: o.Most, Wait: o.Wait, Chance: o.Chance,
		}); err != nil {
			return err
		}
	}
	return nil
}

// census summarizes how many nodes match a job and why the others do not.
func census(q market.Quote) wire.Auction {
	a := wire.Auction{Nodes: uint32(q.Nodes), Fit: uint32(q.Fits + q.Busy)}
	counts := map[string]int{
		"paused": q.Paused, market.Later.String(): q.Closed, market.Busy.String(): -q.Paused - q.Closed,
	}
	for why, n := range q.Counts {
		counts[why.String()] += n
	}
	for why, n := range counts {
		if n > 0 {
			a.Others = append(a.Others, wire.Count{N: uint32(n), Why: why})
		}
	}
	slices.SortFunc(a.Others, func(x, y wire.Count) int { return int(y.N) - int(x.N) })
	return a
}

// CheckNeeds rejects a job or a quote whose GPU count or list of round trips the mesh cannot handle.
func (f *Service) CheckNeeds(t record.Job, nearby *record.Nearby) error {
	if err := nearby.Check(); err != nil {
		return wire.Refuse(wire.Invalid, err.Error())
	}
	if n := t.Needs.GPUs; n > record.MaxDevices {
		return wire.Refuse(wire.Invalid, fmt.Sprintf("%d GPUs for each task: want at most %d", n, record.MaxDevices))
	}
	return nil
}

func (f *Service) quoteFor(t market.Task) market.Quote {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.book.QuoteFor(f.env.Now(), t)
}

// Matches reports whether a provider can run a task, now or once it is free.
func (f *Service) Matches(t market.Task) bool { return f.quoteFor(t).NoMatch == nil }

// Obstacle says why no provider can start a waiting task now, or returns nil if one can.
func (f *Service) Obstacle(t market.Task) *market.NoMatchError {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.book.Obstacle(f.env.Now(), t)
}

// Census reports how many nodes match a job and why the others do not.
func (f *Service) Census(t record.Job, nearby *record.Nearby) wire.Auction {
	return census(f.quoteFor(market.Task{Terms: t, Nearby: nearby, Tiered: true}))
}

// quotedTask returns a task of the job that a quote is for. It waits until the gateway has read the ledger, which holds
// the state of the order book.
func (u *quoter) quotedTask(ctx context.Context, q wire.QuoteRequest) (market.Task, error) {
	if err := u.env.AwaitReady(ctx); err != nil {
		return market.Task{}, err
	}
	return market.Task{Terms: q.Terms, Nearby: q.Nearby, Tiered: true}, u.book.checkNeeds(q.Terms, q.Nearby)
}
