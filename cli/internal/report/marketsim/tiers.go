package marketsim

import (
	"cmp"
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// A style says what a task loses when it is interrupted, and what it pays for.
type style uint8

const (
	saved   style = iota // resumes from its last snapshot
	unsaved              // restarts from the beginning
	service              // holds a device for a fixed time, mostly waits, and pays rent
)

// serviceLoad is the work that a service's requests cause, in thousandths of the reference GPU's speed.
const serviceLoad = 100

// A tierMix gives jobs their tier and style in turn. A nil tierMix leaves all jobs bronze and saved.
type tierMix struct {
	rotation int // shifts the tiers, so that three runs put each job in each tier once
	jobs     int
	checks   []record.Millis // times at which a preemption may become possible, in ascending order
}

func (m *tierMix) assign(terms *record.Job) style {
	if m == nil {
		return saved
	}
	m.jobs++
	terms.Tier, terms.Preemptions = record.Bronze+record.Tier((m.jobs+m.rotation)%3), 2
	return [...]style{saved, unsaved, saved, service}[m.jobs%4]
}

// checkLater schedules an event for when a task that begins to wait or run now may preempt or be preempted.
func (m *tierMix) checkLater(now record.Millis) {
	if m != nil {
		m.checks = append(m.checks, now+2*minute+1)
	}
}

func (m *tierMix) nextCheck(now record.Millis) record.Millis {
	for ; m != nil && len(m.checks) > 0; m.checks = m.checks[1:] {
		if m.checks[0] > now {
			return m.checks[0]
		}
	}
	return never
}

// preempt gives notice to the runs that the market selects, as a gateway does.
func (a *marketScheduler) preempt() error {
	if err := a.advertise(a.up); err != nil {
		return err
	}
	var runs []market.Run
	for _, n := range a.nodes {
		if t := n.task; t != nil {
			runs = append(runs, market.Run{
				Lease: n.lease, Node: n.id, Tier: t.Terms.Tier, Opened: t.admitted, Since: n.sale.From,
				Preempted: t.preempted, Most: t.Terms.Preemptions, Saved: t.style == saved, Leaving: n.leaves != 0,
			})
		}
	}
	for _, r := range a.book.Preempt(a.now, runs) {
		a.byID[r.Node].leaves = a.now + r.Notice()
	}
	return nil
}

// runTiers simulates the scenario with three tiers and the rent of a new mesh, and returns its tasks. If gated is true,
// only the most available third of the nodes sell gold, and the most available two thirds sell silver.
func (s Scenario) runTiers(ctx context.Context, gated bool, rotation int) ([]*task, error) {
	w := s.newSimulation()
	w.params.Rent, w.mix = record.ParamsAt(record.LatestLevel).Rent, &tierMix{rotation: rotation}
	uptime := func(n *node) float64 { return n.offered(Epoch+traceLength) / n.speed() }
	ranked := slices.SortedStableFunc(slices.Values(w.nodes), func(x, y *node) int {
		return cmp.Compare(uptime(y), uptime(x))
	})
	for i, n := range ranked {
		n.tiers = []record.Tier{record.Bronze, record.Silver, record.Gold}
		if gated {
			n.tiers = n.tiers[:3-3*i/len(ranked)]
		}
	}
	err := w.run(ctx, s, Market)
	return w.tasks, err
}

// A tierOutcome sums the results of one tier over the tasks that finished in every tier.
type tierOutcome struct {
	batch, services float64 // credits paid
	preempted       float64 // preemptions per task
	p95             float64 // wait in seconds
}

// A tierOutcomes holds the results of one scenario.
type tierOutcomes struct {
	of         [record.Gold + 1]tierOutcome
	unfinished int // tasks that did not finish in some tier
}

func (s Scenario) compareTiers(ctx context.Context, gated bool) (o tierOutcomes, err error) {
	var runs [3][]*task
	for rotation := range runs {
		if runs[rotation], err = s.runTiers(ctx, gated, rotation); err != nil {
			return o, err
		}
	}
	var waits [record.Gold + 1][]float64
	for i := range runs[0] {
		same := []*task{runs[0][i], runs[1][i], runs[2][i]}
		if slices.ContainsFunc(same, func(t *task) bool { return t.remaining > 0 }) {
			o.unfinished++
			continue
		}
		for _, t := range same {
			sum, paid := &o.of[t.Terms.Tier], float64(t.paid)/float64(record.Credit)
			sum.preempted += float64(t.preempted)
			if t.style == service {
				sum.services += paid
			} else {
				sum.batch += paid
			}
			waits[t.Terms.Tier] = append(waits[t.Terms.Tier], t.waited.Duration().Seconds())
		}
	}
	for tier, all := range waits {
		slices.Sort(all)
		if len(all) > 0 {
			o.of[tier].p95 = all[len(all)*95/100]
			o.of[tier].preempted /= float64(len(all))
		}
	}
	return o, nil
}

// A TierRow compares a tier with gold at one load. Each saving is a percentage of what the same tasks paid in gold, and
// includes the payments for attempts that were preempted or lost.
type TierRow struct {
	Load float64 `json:"load"`
	// Gated is true if only the most available third of the nodes sell gold, and two thirds sell silver.
	Gated       bool        `json:"gated"`
	Tier        record.Tier `json:"tier"`
	Paid        Interval    `json:"paid_credits"`
	Saving      Interval    `json:"saving_percent"`
	Batch       Interval    `json:"batch_saving_percent"`
	Services    Interval    `json:"service_saving_percent"`
	Preemptions Interval    `json:"preemptions_per_task"`
	P95         Interval    `json:"p95_wait_seconds"`
	// Unfinished counts the tasks that are left out because they did not finish in every tier.
	Unfinished int `json:"unfinished_tasks"`
}

// CompareTiers runs the market with three tiers, preemption and rent. Each job runs once in each tier, among other jobs
// of all tiers, so the rows compare the same finished work.
func (e Experiment) CompareTiers(ctx context.Context, load float64, gated bool) (rows []TierRow, _ error) {
	seeds, err := eachSeed(ctx, e, load, func(s Scenario) (tierOutcomes, error) { return s.compareTiers(ctx, gated) })
	if err != nil {
		return nil, err
	}
	total := func(o tierOutcome) float64 { return o.batch + o.services }
	for tier := record.Bronze; tier <= record.Gold; tier++ {
		of := func(f func(tierOutcome) float64) Interval {
			return interval(seeds, func(o tierOutcomes) float64 { return f(o.of[tier]) })
		}
		saving := func(paid func(tierOutcome) float64) Interval {
			return interval(seeds, func(o tierOutcomes) float64 {
				gold := paid(o.of[record.Gold])
				return 100 * (gold - paid(o.of[tier])) / max(gold, 1e-9)
			})
		}
		r := TierRow{Load: load, Gated: gated, Tier: tier, Paid: of(total), Saving: saving(total),
			Batch:       saving(func(o tierOutcome) float64 { return o.batch }),
			Services:    saving(func(o tierOutcome) float64 { return o.services }),
			Preemptions: of(func(o tierOutcome) float64 { return o.preempted }),
			P95:         of(func(o tierOutcome) float64 { return o.p95 }),
		}
		for _, o := range seeds {
			r.Unfinished += o.unfinished
		}
		rows = append(rows, r)
	}
	return rows, nil
}
