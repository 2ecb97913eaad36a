package marketcmd

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/report/marketsim"
	"idlemesh/cli/internal/term"
)

func (t Commands) simulateTiers(c *cli.Context, v simulation, trace marketsim.Trace, loads []float64) (err error) {
	if v.Tiers, err = t.compareTiers(c, v, trace, loads); err != nil {
		return fmt.Errorf("market simulate: %w", err)
	}
	if done, err := t.Encode(c, v); done {
		return err
	}
	t.printSetting(v)
	type row = marketsim.TierRow
	err = term.List(t.Terminal, c, v.Tiers, []term.Column[row]{
		{Head: "tier", Cell: func(r row) string { return r.Tier.String() }},
		{Head: "load", Cell: func(r row) string { return fmt.Sprint(r.Load) }},
		{Head: "gold on", Cell: func(r row) string {
			if r.Gated {
				return "a third"
			}
			return "all"
		}},
		intervalColumn("saves %", 1, func(r row) marketsim.Interval { return r.Saving }),
		intervalColumn("batch", 1, func(r row) marketsim.Interval { return r.Batch }),
		intervalColumn("services", 1, func(r row) marketsim.Interval { return r.Services }),
		{Head: "preempted", Cell: func(r row) string { return fmt.Sprintf("%.2f", r.Preemptions.Mean) }},
		intervalColumn("p95 wait", 0, func(r row) marketsim.Interval { return r.P95 }),
		{Head: "left out", Cell: func(r row) string { return fmt.Sprint(r.Unfinished) }},
	})
	if err != nil || c.String("output") == "name" {
		return err
	}
	_, err = fmt.Fprint(t.Out,
		"\nEach job runs once in each tier. Savings are relative to gold, and include interrupted attempts.\n"+
			"Gold is sold on all nodes, as in a new mesh, or on the most available third. Waits are in seconds.\n"+
			"Preempted is per task. Tasks that did not finish in every tier are left out.\n")
	return err
}

func (t Commands) compareTiers(
	c *cli.Context, v simulation, trace marketsim.Trace, loads []float64,
) (all []marketsim.TierRow, _ error) {
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	done, total := uint64(0), uint64(2*v.Seeds*len(loads))
	e := marketsim.Experiment{Trace: trace, Nodes: v.Nodes, Seeds: v.Seeds, First: v.FirstSeed, Progress: func() {
		scr.At("simulate", done, total, fmt.Sprintf("%d of %d scenarios", done, total))
		done++
	}}
	e.Progress()
	for _, gated := range []bool{false, true} {
		for _, load := range loads {
			rows, err := e.CompareTiers(c.Context, load, gated)
			if err != nil {
				return nil, err
			}
			all = append(all, rows...)
		}
	}
	return all, nil
}
