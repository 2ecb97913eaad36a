package marketsim

import (
	"context"
	"math"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/cli/internal/report/earnings"
	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
)

// An Experiment simulates one trace with several random seeds.
type Experiment struct {
	Trace Trace
	Nodes int
	Seeds int // at least 2
	First uint64
	// Progress, if not nil, is called after each seed. Calls are never concurrent.
	Progress func()
}

// An Interval is a mean over seeds with the half-width of its 95 % confidence interval.
type Interval struct {
	Mean   float64 `json:"mean"`
	Margin float64 `json:"margin"`
}

// A Row holds the results of one scheduler at one load; see Outcome for the metrics. CostRatio, BoundRatio and
// P95Longer are paired comparisons with EasyHRRN on the same seeds.
type Row struct {
	Load       float64   `json:"load"`
	Scheduler  Scheduler `json:"scheduler"`
	Cost       Interval  `json:"cost_credits_per_hour"`
	CostRatio  Interval  `json:"cost_ratio"`
	Paid       Interval  `json:"paid_credits_per_hour"`
	P50        Interval  `json:"p50_wait_seconds"`
	P95        Interval  `json:"p95_wait_seconds"`
	P95Longer  Interval  `json:"p95_longer_seconds"`
	Unfinished int       `json:"unfinished_tasks"`
	BoundRatio Interval  `json:"bound_ratio"`
}

// Compare runs every scheduler on the same scenarios.
func (e Experiment) Compare(ctx context.Context, load float64) (rows []Row, _ error) {
	all := []Scheduler{FirstFit, CheapestFirst, EasyHRRN, Market}
	seeds, err := eachSeed(ctx, e, load, func(s Scenario) (map[Scheduler]Outcome, error) {
		outcomes := map[Scheduler]Outcome{}
		for _, by := range all {
			o, err := s.Run(ctx, by)
			if err != nil {
				return nil, err
			}
			o.Sales = nil
			outcomes[by] = o
		}
		return outcomes, nil
	})
	if err != nil {
		return nil, err
	}
	for _, by := range all {
		of := func(f func(o, easy Outcome) float64) Interval {
			return interval(seeds, func(m map[Scheduler]Outcome) float64 { return f(m[by], m[EasyHRRN]) })
		}
		r := Row{Load: load, Scheduler: by,
			Cost:       of(func(o, _ Outcome) float64 { return o.Cost }),
			CostRatio:  of(func(o, easy Outcome) float64 { return o.Cost / max(easy.Cost, 1e-9) }),
			BoundRatio: of(func(o, easy Outcome) float64 { return o.Bound / max(easy.Cost, 1e-9) }),
			Paid:       of(func(o, _ Outcome) float64 { return o.Paid }),
			P50:        of(func(o, _ Outcome) float64 { return o.P50 }),
			P95:        of(func(o, _ Outcome) float64 { return o.P95 }),
			P95Longer:  of(func(o, easy Outcome) float64 { return o.P95 - easy.P95 }),
		}
		for _, m := range seeds {
			r.Unfinished += m[by].Unfinished
		}
		rows = append(rows, r)
	}
	return rows, nil
}

// A ForecastRow holds the mean error of the earnings forecast, in credits. Nodes that earned nothing are left out.
type ForecastRow struct {
	Method string   `json:"method"`
	RMS    Interval `json:"hourly_rms_credits"`
	Mean   Interval `json:"hourly_mean_credits"`
	Week   Interval `json:"week_credits"`
}

// Backtest simulates the market with the trace's original arrival times and forecasts each node's last week from the
// weeks before. It returns nil for a trace shorter than two weeks.
func (e Experiment) Backtest(ctx context.Context) ([]ForecastRow, error) {
	seeds, err := eachSeed(ctx, e, 0, func(s Scenario) (tests []earnings.Backtest, _ error) {
		o, err := s.Run(ctx, Market)
		for _, n := range s.nodes {
			own := slices.DeleteFunc(slices.Clone(o.Sales), func(x sales.Sale) bool { return x.Node != n.id })
			if f := earnings.Predict(own, Epoch, s.Until, time.UTC); len(own) > 0 && f != nil && f.Past != nil {
				tests = append(tests, *f.Past)
			}
		}
		return tests, err
	})
	if err != nil || slices.ContainsFunc(seeds, func(tests []earnings.Backtest) bool { return tests == nil }) {
		return nil, err
	}
	row := func(method string, miss func(earnings.Backtest) earnings.ForecastError) ForecastRow {
		of := func(f func(earnings.ForecastError) record.Amount) Interval {
			return interval(seeds, func(nodes []earnings.Backtest) float64 {
				return interval(nodes, func(b earnings.Backtest) float64 {
					return float64(f(miss(b))) / float64(record.Credit)
				}).Mean
			})
		}
		return ForecastRow{method, of(func(m earnings.ForecastError) record.Amount { return m.RMS }),
			of(func(m earnings.ForecastError) record.Amount { return m.Mean }),
			of(func(m earnings.ForecastError) record.Amount { return m.Week })}
	}
	return []ForecastRow{row("forecast", func(b earnings.Backtest) earnings.ForecastError { return b.Forecast }),
		row("same hour last week", func(b earnings.Backtest) earnings.ForecastError { return b.Naive })}, nil
}

func eachSeed[T any](ctx context.Context, e Experiment, load float64, run func(Scenario) (T, error)) ([]T, error) {
	g, failed := errgroup.WithContext(ctx)
	g.SetLimit(runtime.GOMAXPROCS(0))
	var mu sync.Mutex
	results := make([]T, e.Seeds)
	for i := range results {
		g.Go(func() error {
			if err := failed.Err(); err != nil {
				return err
			}
			s, err := e.Trace.Draw(e.First+uint64(i), e.Nodes, load)
			if err != nil {
				return err
			}
			results[i], err = run(s)
			if e.Progress != nil {
				mu.Lock()
				defer mu.Unlock()
				e.Progress()
			}
			return err
		})
	}
	return results, g.Wait()
}

func interval[T any](samples []T, of func(T) float64) (v Interval) {
	n, squares := float64(len(samples)), 0.0
	for _, s := range samples {
		v.Mean += of(s)
	}
	v.Mean /= n
	for _, s := range samples {
		squares += (of(s) - v.Mean) * (of(s) - v.Mean)
	}
	if n > 1 {
		v.Margin = studentT(len(samples)-1) * math.Sqrt(squares/(n-1)/n)
	}
	return v
}

// studentT returns the 97.5th percentile of Student's t distribution. It uses a table for few degrees of freedom and
// Fisher's expansion otherwise.
func studentT(degrees int) float64 {
	if few := []float64{12.706, 4.303, 3.182, 2.776}; degrees <= len(few) {
		return few[degrees-1]
	}
	f := float64(degrees)
	return 1.96 + (2.372+(2.823+2.556/f)/f)/f
}
