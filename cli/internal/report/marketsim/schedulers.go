package marketsim

import (
	"cmp"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// A Scheduler is the name of a placement algorithm. All schedulers see the same adverts and estimates, and apply the
// same hard filters. In all of them, a task that fits no free node does not block the tasks behind it.
type Scheduler string

// These are the available schedulers. Market pays the auction price, and the others pay the node's asking price.
const (
	FirstFit Scheduler = "first-fit" // FirstFit places the oldest task on the first free node.
	// CheapestFirst places the oldest task on the free node with the lowest rate.
	CheapestFirst Scheduler = "cheapest-first"
	// EasyHRRN places the task with the highest response ratio on the first free node. It needs no extra logic for
	// EASY backfill, which forbids delaying the task at the head of the queue. Each task uses a single device, so
	// later tasks only ever get nodes that the head task cannot use.
	EasyHRRN Scheduler = "easy+hrrn"
	Market   Scheduler = "market" // Market places tasks by auction, using a market.Book as a gateway does.
)

func (s Scheduler) newScheduler(w *simulation) scheduler {
	if s == Market {
		a := &marketScheduler{
			simulation: w, book: market.NewBook(w.params, maxArrivalSpan+drainTime), byID: map[record.NodeID]*node{},
			shards: map[shard]*task{},
		}
		for _, n := range w.nodes {
			a.byID[n.id] = n
		}
		return a
	}
	if s == CheapestFirst {
		slices.SortStableFunc(w.nodes, func(x, y *node) int { return byRate(x.machine, y.machine) })
	}
	return &baseline{simulation: w, hrrn: s == EasyHRRN}
}

type baseline struct {
	*simulation
	hrrn  bool
	queue []*task
}

func (b *baseline) add(t *task) { b.queue = append(b.queue, t) }
func (b *baseline) ended(*node) {}

func (b *baseline) priority(t *task) float64 {
	if b.hrrn {
		return float64(b.now-t.Since) / float64(t.Work)
	}
	return float64(b.now - t.Since)
}

func (b *baseline) place() error {
	slices.SortStableFunc(b.queue, func(x, y *task) int { return cmp.Compare(b.priority(y), b.priority(x)) })
	for _, n := range b.nodes {
		if !b.free(n) {
			continue
		}
		c := market.Candidate{ID: n.id, Advert: b.advert(n)}
		if i := slices.IndexFunc(b.queue, func(t *task) bool {
			return market.CanStart(t.Task, c, b.now, b.params)
		}); i >= 0 {
			b.start(b.queue[i], n, n.device.Rate(n.ask))
			b.queue = slices.Delete(b.queue, i, i+1)
		}
	}
	return nil
}

type marketScheduler struct {
	*simulation
	book   *market.Book
	byID   map[record.NodeID]*node
	shards map[shard]*task
}

type shard struct {
	job record.Ref
	n   uint32
}

func (a *marketScheduler) add(t *task) {
	a.shards[shard{t.Job, t.Shard}] = t
	a.book.Enqueue(a.now, t.Task)
}

func (a *marketScheduler) ended(n *node) { a.book.Ended(a.now, n.lease, n.sale.Lost) }

// advertise renews the adverts of the selected nodes. An advert is valid only at the current time.
func (a *marketScheduler) advertise(selected func(*node) bool) error {
	for _, n := range a.nodes {
		if !selected(n) || n.advertised == a.now {
			continue
		}
		if err := a.book.Advert(a.now, n.id, a.advert(n)); err != nil {
			return err
		}
		n.advertised = a.now
		a.book.SetRTT(n.id, 0)
		a.book.AdvertisedSince(n.id, n.windows[0].From)
	}
	return nil
}

func (a *marketScheduler) place() error {
	if err := a.advertise(a.free); err != nil {
		return err
	}
	for before := 0; a.waiting != before && slices.ContainsFunc(a.nodes, a.free); {
		before = a.waiting
		for _, s := range a.book.Next(a.now) {
			if err := cmp.Or(s.Err, a.runAuction(s)); err != nil {
				return err
			}
		}
	}
	return nil
}

// runAuction collects the bids for a step and starts the awarded tasks.
func (a *marketScheduler) runAuction(s market.Step) error {
	job, bids := s.Tasks[0].Job, make([]market.Bid, 0, len(s.Ask))
	for _, id := range s.Ask {
		if n := a.byID[id]; a.free(n) {
			bids = append(bids, market.Bid{
				By:  id,
				Job: job, Device: n.device, Ask: n.ask, Window: a.advert(n).Windows[0], Expires: a.now + 1,
			})
		}
	}
	res, err := a.book.Decide(a.now, s, bids, job)
	for _, won := range res.Awards {
		n := a.byID[won.Bid.By]
		a.start(a.shards[shard{job, won.Task.Shard}], n, won.Rate)
		a.book.Leased(a.now, n.lease, n.id, won.Task)
	}
	return err
}
