package marketsim

import (
	"cmp"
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
	style     style
	admitted  record.Millis
	preempted uint32
	paid      record.Amount
}

type node struct {
	machine    // its availability windows are dropped as they end
	task       *task
	lease      record.Ref
	sale       sales.Sale    // sale.Until is when the running task will finish
	tiers      []record.Tier // tiers for sale
	advertised record.Millis // time of the last advert
	leaves     record.Millis // end of the running task's preemption notice; zero if it has none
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
	mix       *tierMix // nil if all jobs are bronze and can be saved
}

// Run simulates the scenario until every task is done, or until two weeks after the last arrival.
func (s Scenario) Run(ctx context.Context, by Scheduler) (Outcome, error) {
	w := s.newSimulation()
	if err := w.run(ctx, s, by); err != nil {
		return Outcome{}, err
	}
	return w.outcome(s), nil
}

func (s Scenario) newSimulation() *simulation {
	w := &simulation{now: Epoch, params: record.DefaultParams()}
	for _, m := range s.nodes {
		w.nodes = append(w.nodes, &node{machine: m, tiers: []record.Tier{record.Bronze}})
	}
	return w
}

func (w *simulation) run(ctx context.Context, s Scenario, by Scheduler) error {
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
			return err
		}
		if w.waiting > 0 && slices.ContainsFunc(w.nodes, w.free) {
			if err := w.scheduler.place(); err != nil {
				return err
			}
		}
		if m, ok := w.scheduler.(*marketScheduler); ok && w.mix != nil && w.waiting > 0 {
			if err := m.preempt(); err != nil {
				return err
			}
		}
		w.now = min(w.next(), s.Until+drainTime)
		if len(jobs) > 0 {
			w.now = min(w.now, jobs[0].At)
		}
	}
	return nil
}

func (w *simulation) up(n *node) bool   { return len(n.windows) > 0 && n.windows[0].From <= w.now }
func (w *simulation) free(n *node) bool { return n.task == nil && w.up(n) }

// next returns the time of the next event: a task finishing or leaving, a window opening or closing, or a
// preemption becoming possible.
func (w *simulation) next() record.Millis {
	at := w.mix.nextCheck(w.now)
	for _, n := range w.nodes {
		switch {
		case n.task != nil:
			at = min(at, n.sale.Until, n.windows[0].Until, cmp.Or(n.leaves, never))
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
	style := w.mix.assign(&terms)
	if style == service {
		j.estimate = market.DefaultWork
	}
	for shard := range terms.Shards {
		t := &task{
			Job: j.ref, Terms: terms, Shard: shard, Since: w.now, Work: j.estimate,
			remaining: record.Work(j.Takes) * 1e6, style: style, admitted: w.now,
		}
		t.Tiered = w.mix != nil // Only the comparison of tiers prices them.
		w.tasks = append(w.tasks, t)
		w.enqueue(t)
	}
}

func (w *simulation) enqueue(t *task) {
	t.queued = w.now
	w.waiting++
	w.mix.checkLater(w.now)
	w.scheduler.add(t)
}

// advert returns the current advert of a node whose window is open.
func (w *simulation) advert(n *node) record.Advert {
	window := n.windows[0]
	if !n.advertisesEnd {
		window.Until = never
	}
	return record.Advert{Seq: uint64(w.now), Expires: w.now + 1, Ask: n.ask, Device: n.device, Slots: 1, Free: 1,
		Windows: []record.Window{window}, Tiers: n.tiers}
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
	w.mix.checkLater(w.now)
	if t.style == service {
		takes = staging + record.Millis(t.remaining/1e6)
	}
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
	preempted := n.leaves != 0 && n.leaves <= w.now
	if t == nil || !closed && !preempted && s.Until > w.now {
		return
	}
	cut, done := s.Until > w.now, s.Work
	if cut {
		s.Until, s.Lost = w.now, !preempted
	}
	if cut || t.style == service {
		done, s.Work = w.progress(n, cut && !preempted)
	}
	s.Paid = account.Charge(s.Rate, s.Work)
	w.sales, n.task, n.leaves, t.paid = append(w.sales, *s), nil, 0, t.paid+s.Paid
	w.scheduler.ended(n)
	if t.style != service {
		t.Work = record.Work(max(record.MulDiv(uint64(t.Work), uint64(t.remaining-done), uint64(t.remaining)), 1))
	}
	t.remaining -= done
	if !cut {
		return
	}
	if preempted {
		t.preempted++
	}
	if w.mix != nil {
		t.Since = w.now // A gateway restarts the wait after which a task may preempt another.
	}
	w.enqueue(t)
}

// progress returns how much of its remaining work a node's task has completed since it started, and for how much work
// it is billed. Snapshots and posted vouchers are a minute apart, so a lost node is paid for whole minutes.
func (w *simulation) progress(n *node, lost bool) (done, billed record.Work) {
	t, ran := n.task, max(n.sale.Until-n.sale.From-staging, 0)
	paid := ran
	if lost || t.style == unsaved {
		paid = ran / saveEvery * saveEvery
	}
	billed = record.Work(paid) * 1000 * record.Work(n.device.Speed)
	switch t.style {
	case service:
		used := record.Usage{Work: record.Work(paid) * 1000 * serviceLoad}
		idle := uint64(paid) - uint64(paid)*serviceLoad/uint64(n.device.Speed)
		return record.Work(ran) * 1e6, used.WithRent(w.params.Rent.For(t.Terms, n.device, 1), idle).Billable()
	case unsaved:
		return 0, billed
	}
	return billed, billed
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
