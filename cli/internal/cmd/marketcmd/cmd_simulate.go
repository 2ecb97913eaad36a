package marketcmd

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/report/marketsim"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/humanize"
)

const maxTraceFile = 64 << 20

func (t Commands) simulateCommand() *cli.Command {
	return &cli.Command{
		Name: "simulate", Usage: "Simulate the market on job traces and compare it with other schedulers",
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name:  "jobs",
				Usage: "Read jobs from the CSV `FILE`, in the format of Alibaba's GPU trace (default: synthetic)",
			},
			&cli.StringFlag{
				Name: "windows",
				Usage: "Read the machines' idle periods from `PATH`: a SkyPilot spot trace, " +
					"or a directory of traces (default: synthetic)",
			},
			&cli.StringFlag{
				Name:  "load",
				Value: "0.2,0.6,0.9",
				Usage: "Comma-separated `LOADS` to simulate; a load is the ratio of demand to supply",
			},
			&cli.UintFlag{Name: "nodes", Value: 48, Usage: "Simulate `N` nodes"},
			&cli.UintFlag{Name: "seeds", Value: 5, Usage: "Repeat the simulation with `N` random seeds"},
			&cli.UintFlag{Name: "first-seed", Value: 1, Usage: "Start with seed `N`"},
			&cli.BoolFlag{Name: "tiers", Usage: "Compare what the tiers cost, instead of comparing schedulers"},
		},
		Description: "meshctl market simulate\nmeshctl market simulate --jobs pods.csv --windows spot/ --seeds 20\n" +
			"meshctl market simulate --tiers",
		Action: term.NoOperands(t.simulate),
	}
}

type simulation struct {
	Jobs      string                  `json:"jobs"`
	Windows   string                  `json:"windows"`
	Nodes     int                     `json:"nodes"`
	Seeds     int                     `json:"seeds"`
	FirstSeed uint64                  `json:"first_seed"`
	Rows      []marketsim.Row         `json:"schedulers"`
	Forecast  []marketsim.ForecastRow `json:"forecast_error"`
	Tiers     []marketsim.TierRow     `json:"tiers,omitempty"`
}

func badSimulation(format string, a ...any) error {
	return term.Usage("meshctl market simulate --help", "market simulate: "+format, a...)
}

func (t Commands) simulate(c *cli.Context) error {
	var loads []float64
	for word := range strings.SplitSeq(c.String("load"), ",") {
		load, err := strconv.ParseFloat(strings.TrimSpace(word), 64)
		if err != nil || !(load >= .01 && load <= 2) {
			return badSimulation("--load: %q: expected comma-separated values between 0.01 and 2", word)
		}
		loads = append(loads, load)
	}
	for _, name := range []string{"nodes", "seeds"} {
		if n := c.Uint(name); n < 2 || n > 1000 {
			return badSimulation("--%s: %d: must be between 2 and 1000", name, n)
		}
	}
	v := simulation{
		Jobs: "made up", Windows: "made up", Nodes: int(c.Uint("nodes")), Seeds: int(c.Uint("seeds")),
		FirstSeed: uint64(c.Uint("first-seed")),
	}
	trace, err := v.readTrace(c.String("jobs"), c.String("windows"))
	if err != nil {
		return err
	}
	if c.Bool("tiers") {
		return t.simulateTiers(c, v, trace, loads)
	}
	if err := t.runSimulation(c, &v, trace, loads); err != nil {
		return fmt.Errorf("market simulate: %w", err)
	}
	if done, err := t.Encode(c, v); done {
		return err
	}
	return t.printSimulation(c, v)
}

func (v *simulation) readTrace(jobs, windows string) (marketsim.Trace, error) {
	trace := marketsim.Synthetic()
	if jobs != "" {
		skipped := 0
		text, err := term.ReadFileLimit(jobs, maxTraceFile)
		if err != nil {
			return trace, badSimulation("--jobs: %v", term.PlainError(err))
		}
		if trace.Jobs, skipped, err = marketsim.ReadJobs(text); err != nil {
			return trace, badSimulation("%s: %v", jobs, err)
		}
		v.Jobs = fmt.Sprintf("%d, without %d that are older than four weeks or did not use a GPU for 30 s to 8 h",
			len(trace.Jobs), skipped)
	}
	if windows == "" {
		return trace, nil
	}
	trace.Machines = nil
	for _, path := range jsonFiles(windows) {
		text, err := term.ReadFileLimit(path, maxTraceFile)
		if err != nil {
			return trace, badSimulation("--windows: %v", term.PlainError(err))
		}
		a, err := marketsim.ReadAvailability(text)
		if err != nil {
			return trace, badSimulation("%s: %v", path, err)
		}
		trace.Machines = append(trace.Machines, a)
	}
	n := len(trace.Machines)
	v.Windows = fmt.Sprintf("of %d %s", n, humanize.Plural(n, "machine"))
	if n == 0 {
		return trace, badSimulation("--windows: %s has no .json file", windows)
	}
	return trace, nil
}

// jsonFiles lists the .json files in a directory. If the argument is not a directory, it is returned as the only
// element.
func jsonFiles(path string) (paths []string) {
	files, err := os.ReadDir(path)
	if err != nil {
		return []string{path}
	}
	for _, f := range files {
		if strings.EqualFold(filepath.Ext(f.Name()), ".json") && f.Name()[0] != '.' {
			paths = append(paths, filepath.Join(path, f.Name()))
		}
	}
	return paths
}

func (t Commands) runSimulation(c *cli.Context, v *simulation, trace marketsim.Trace, loads []float64) (err error) {
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	done, all := uint64(0), uint64(v.Seeds*(len(loads)+1))
	e := marketsim.Experiment{Trace: trace, Nodes: v.Nodes, Seeds: v.Seeds, First: v.FirstSeed, Progress: func() {
		scr.At("simulate", done, all, fmt.Sprintf("%d of %d scenarios", done, all))
		done++
	}}
	e.Progress()
	for _, load := range loads {
		rows, err := e.Compare(c.Context, load)
		if err != nil {
			return err
		}
		v.Rows = append(v.Rows, rows...)
	}
	v.Forecast, err = e.Backtest(c.Context)
	return err
}

func intervalColumn[T any](head string, decimals int, of func(T) marketsim.Interval) term.Column[T] {
	return term.Column[T]{Head: head, Cell: func(r T) string {
		return fmt.Sprintf("%.*f ±%.*f", decimals, of(r).Mean, decimals, of(r).Margin)
	}}
}

func (t Commands) printSetting(v simulation) {
	t.State("simulated",
		fmt.Sprintf("%d nodes with random asks and speeds, %d seeds, 95 %% confidence intervals · jobs: %s · windows: %s",
			v.Nodes, v.Seeds, v.Jobs, v.Windows))
}

func (t Commands) printSimulation(c *cli.Context, v simulation) error {
	type row = marketsim.Row
	type forecast = marketsim.ForecastRow
	t.printSetting(v)
	err := term.List(t.Terminal, c, v.Rows, []term.Column[row]{
		{Head: "scheduler", Cell: func(r row) string { return string(r.Scheduler) }},
		{Head: "load", Cell: func(r row) string { return fmt.Sprint(r.Load) }},
		intervalColumn("cost", 3, func(r row) marketsim.Interval { return r.Cost }),
		intervalColumn("cost / easy", 3, func(r row) marketsim.Interval { return r.CostRatio }),
		intervalColumn("bound", 3, func(r row) marketsim.Interval { return r.BoundRatio }),
		intervalColumn("paid", 3, func(r row) marketsim.Interval { return r.Paid }),
		intervalColumn("p50 wait", 0, func(r row) marketsim.Interval { return r.P50 }),
		intervalColumn("p95 wait", 0, func(r row) marketsim.Interval { return r.P95 }),
		intervalColumn("p95 - easy", 0, func(r row) marketsim.Interval { return r.P95Longer }),
		{Head: "unfinished", Cell: func(r row) string { return fmt.Sprint(r.Unfinished) }},
	})
	if err != nil || c.String("output") == "name" {
		return err
	}
	fmt.Fprint(t.Out,
		"\nCost is what owners asked for the time their devices were held; "+
			"paid is what tenants were billed.\nBoth are in credits per useful GPU-hour. Waits are in seconds.\n"+
			"Bound is a lower bound on the cost of any schedule that finishes as early, relative to easy (EASY backfill).\n\n")
	if v.Forecast == nil {
		_, err := fmt.Fprintln(t.Out, "Testing the forecast requires two weeks of jobs.")
		return err
	}
	fmt.Fprintln(t.Out, "Forecast error for a node's income in the trace's last week, in credits:")
	return term.List(t.Terminal, c, v.Forecast, []term.Column[forecast]{
		{Head: "method", Cell: func(r forecast) string { return r.Method }},
		intervalColumn("hourly rms", 4, func(r forecast) marketsim.Interval { return r.RMS }),
		intervalColumn("hourly mean", 4, func(r forecast) marketsim.Interval { return r.Mean }),
		intervalColumn("whole week", 2, func(r forecast) marketsim.Interval { return r.Week }),
	})
}
