package marketsim

import (
	"context"
	"encoding/binary"
	"math"
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
	"idlemesh/mesh/market"
)

const (
	saveEvery = minute     // snapshot interval, as on real providers
	staging   = minute / 6 // unpaid time that a node is occupied before a task runs
	never     = math.MaxInt64
)

// An Outcome holds the results of running one scheduler on a scenario.
type Outcome struct {
	// Cost is the sum of the owners' asks for all the time that their devices were occupied, and Paid is what tenants
	// paid. Both are in credits per hour of useful reference-GPU work.
	Cost, Paid float64
	// P50 and P95 are percentiles of a task's queueing time in seconds, summed over its attempts.
	P50, P95   float64
	Unfinished int // number of unfinished tasks; they count as waiting until the end
	Sales      []sales.Sale
	// Bound is a lower bound on Cost for any schedule that completes the same work by the same time.
	Bound float64
}

type task struct {
	market.Task
	remaining record.Work // actual remaining work, which schedulers do not see
	queued    record.Millis
	waited    record.Millis
}

type node struct {
	machine // its availability windows are dropped as they end
	task    *task
	lease   record.Ref
	sale    sales.Sale // sale.Until is when the running task will finish
}

// A scheduler decides which tasks start where.
type scheduler interface {
	add(t *task)
	place() error
	ended(n *node)
}

type simulation struct {
	now       record.Millis
	params    record.Params
	nodes     []*node
	tasks     []*task
	waiting   int
	leases    uint64
	scheduler scheduler
	sales     []sales.Sale
}

// Run simulates the scenario until every task is done, or until two weeks after the last arrival.
func (s Scenario) Run(ctx context.Context, by Scheduler) (Outcome, error) {
	w := &simulation{now: Epoch, params: record.DefaultParams()}
	for _, m := range s.nodes {
		w.nodes = append(w.nodes, &node{machine: m})
	}
	w.scheduler = by.newScheduler(w)
	for jobs := s.jobs; w.now < s.Until+drainTime &&
		(len(jobs) > 0 || w.waiting > 0 || w.leases > uint64(len(w.sales))); {
		for _, n := range w.nodes {
			w.advance(n)
		}
		for ; len(jobs) > 0 && jobs[0].At <= w.now; jobs = jobs[1:] {
			w.submit(jobs[0])
		}
		if err := ctx.Err(); err != nil {
			return Outcome{}, err
		}
		if w.waiting > 0 && slices.ContainsFunc(w.nodes, w.free) {
			if err := w.scheduler.place(); err != nil {
				return Outcome{}, err
			}
		}
		if w.now = min(w.next(), s.Until+drainTime); len(jobs) > 0 {
			w.now = min(w.now, jobs[0].At)
		}
	}
	return w.outcome(s), nil
}

func (w *simulation) up(n *node) bool   { return len(n.windows) > 0 && n.windows[0].From <= w.now }
func (w *simulation) free(n *node) bool { return n.task == nil && w.up(n) }

// next returns the time of the next event: a task finishing, or a window opening or closing.
func (w *simulation) next() record.Millis {
	var at record.Millis = never
	for _, n := range w.nodes {
		switch {
		case n.task != nil:
			at = min(at, n.sale.Until, n.windows[0].Until)
		case w.up(n):
			at = min(at, n.windows[0].Until)
		case len(n.windows) > 0:
			at = min(at, n.windows[0].From)
		}
	}
	return at
}

func (w *simulation) submit(j arrival) {
	terms := record.Job{
		Shards: uint32(j.Tasks), Tier: record.Bronze, MaxPrice: w.params.Reserve, MaxTotal: 1 << 50, Expires: never,
	}
	for shard := range terms.Shards {
		t := &task{
			Task:      market.Task{Job: j.ref, Terms: terms, Shard: shard, Since: w.now, Work: j.estimate},
			remaining: record.Work(j.Takes) * 1e6,
		}
		w.tasks = append(w.tasks, t)
		w.enqueue(t)
	}
}

func (w *simulation) enqueue(t *task) {
	t.queued = w.now
	w.waiting++
	w.scheduler.add(t)
}

// advert returns the current advert of a node whose window is open.
func (w *simulation) advert(n *node) record.Advert {
	window := n.windows[0]
	if !n.advertisesEnd {
		window.Until = never
	}
	return record.Advert{Seq: uint64(w.now), Expires: w.now + 1, Ask: n.ask, Device: n.device, Slots: 1, Free: 1,
		Windows: []record.Window{window}, Tiers: []record.Tier{record.Bronze}}
}

func (w *simulation) start(t *task, n *node, rate record.Amount) {
	if !w.free(n) || t.queued == 0 {
		panic("marketsim: a device or a task is placed twice")
	}
	w.waiting--
	w.leases++
	t.waited, t.queued, n.task = t.waited+w.now-t.queued, 0, t
	binary.BigEndian.PutUint64(n.lease[:], w.leases)
	takes := staging + market.Span(market.Task{Work: t.remaining},
		market.Candidate{Advert: record.Advert{Device: n.device}})
	n.sale = sales.Sale{
		Node: n.id, Job: t.Job, Device: n.device, Ask: n.ask, Rate: rate, Work: t.remaining, From: w.now,
		Until: w.now + takes,
	}
}

// The advance method finishes the node's task and closes its availability window, if they are due.
func (w *simulation) advance(n *node) {
	closed := w.up(n) && n.windows[0].Until <= w.now
	if closed {
		n.windows = n.windows[1:]
	}
	t, s := n.task, &n.sale
	if t == nil || !closed && s.Until > w.now {
		return
	}
	if s.Lost = s.Until > w.now; s.Lost {
		saved := max(w.now-s.From-staging, 0) / saveEvery * saveEvery
		s.Until, s.Work = w.now, record.Work(saved)*1000*record.Work(n.device.Speed)
	}
	s.Paid = account.Charge(s.Rate, s.Work)
	w.sales, n.task = append(w.sales, *s), nil
	w.scheduler.ended(n)
	t.Work = record.Work(max(record.MulDiv(uint64(t.Work), uint64(t.remaining-s.Work), uint64(t.remaining)), 1))
	if t.remaining -= s.Work; s.Lost {
		w.enqueue(t)
	}
}

func (w *simulation) outcome(of Scenario) Outcome {
	o, useful := Outcome{Sales: w.sales}, 0.0
	for _, s := range w.sales {
		o.Cost += float64(s.Ask) * float64(s.Until-s.From) / float64(hour)
		o.Paid += float64(s.Paid)
		useful += float64(s.Work) / 1e6 / float64(hour)
	}
	if useful > 0 {
		o.Bound = of.leastCost(useful, w.sales[len(w.sales)-1].Until)
		o.Cost, o.Paid = o.Cost/useful/float64(record.Credit), o.Paid/useful/float64(record.Credit)
	}
	var waits []float64
	for _, t := range w.tasks {
		if t.remaining > 0 {
			o.Unfinished++
		}
		if t.queued != 0 {
			t.waited += w.now - t.queued
		}
		waits = append(waits, t.waited.Duration().Seconds())
	}
	slices.Sort(waits)
	o.P50, o.P95 = waits[len(waits)/2], waits[len(waits)*95/100]
	return o
}
