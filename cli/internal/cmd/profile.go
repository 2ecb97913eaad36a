package cmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"text/tabwriter"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/gpu/profile"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// A jobProfileView holds the sums over the tasks that have a profile.
type jobProfileView struct {
	Tasks     int           `json:"tasks"`
	Elapsed   time.Duration `json:"elapsed_ns"`
	Kernels   []kernelView  `json:"kernels"` // longest first
	Wasm      expense       `json:"wasm"`
	Transfers time.Duration `json:"transfers_ns"`
	Submits   uint64        `json:"submits"`
	Stalls    uint64        `json:"stalls"`
	Stalled   time.Duration `json:"stalled_ns"`
}

type kernelView struct {
	Name  string `json:"name"`
	Calls uint64 `json:"calls"`
	FLOP  uint64 `json:"flop"`
	Bytes uint64 `json:"bytes"`
	// ItemFuel is the most fuel that an item of an own kernel has used.
	ItemFuel uint64 `json:"item_fuel,omitempty"`
	expense
}

// An expense is the time and the cost of one part of a job.
type expense struct {
	Time time.Duration `json:"time_ns"`
	Work record.Work   `json:"work_ns"`
	// Cost is in picocredits, because a kernel often costs less than the ledger's unit.
	Cost uint64 `json:"cost_pcr"`
}

// A taskProfile is a task's profile and its price for a GPU-hour.
type taskProfile struct {
	profile.Run
	rate record.Amount
}

// costOf returns the price of some of the task's work, in picocredits. It is only for display.
func (p taskProfile) costOf(work record.Work) uint64 {
	const picoPerMicro = 1e6
	return uint64(float64(work) * float64(p.rate) * picoPerMicro / float64(time.Hour))
}

// fetchProfile returns the profile of a job that has asked for one, or nil. A missing profile does not fail the job.
func (t commands) fetchProfile(ctx context.Context, cl *client.Client, o outcome) *jobProfileView {
	if o.info.Labels[wire.ProfileLabel] == "" {
		return nil
	}
	var tasks []taskProfile
	why := "nodes keep a profile for ten minutes while they run, and those of older releases make none"
	for _, x := range o.tasks {
		if x.Receipt == nil {
			continue
		}
		run, err := cl.Profile(ctx, o.info.Job, x.Shard)
		if err != nil {
			why = err.Error()
		} else if run != nil {
			tasks = append(tasks, taskProfile{*run, x.Rate})
		}
	}
	if missing := len(o.tasks) - len(tasks); missing > 0 {
		t.State("profile", fmt.Sprintf("missing for %d %s: %s", missing, humanize.Plural(missing, "task"), why))
	}
	if len(tasks) == 0 {
		return nil
	}
	return sumProfiles(tasks, cl.Mesh().Value.Params)
}

// sumProfiles adds up the profiles of a job's tasks, prices each task at its own rate, and sorts the kernels by time.
func sumProfiles(tasks []taskProfile, params record.Params) *jobProfileView {
	var sum profile.Run
	var wasm expense
	costs := map[string]uint64{}
	for _, p := range tasks {
		sum.Add(p.Run)
		wasm.Time += p.Wasm
		wasm.Work += params.GuestWork(p.Fuel)
		wasm.Cost += p.costOf(params.GuestWork(p.Fuel))
		for _, k := range p.Kernels {
			costs[k.Name] += p.costOf(record.Work(k.Work))
		}
	}
	v := &jobProfileView{
		Tasks: len(tasks), Elapsed: sum.Elapsed, Kernels: []kernelView{}, Wasm: wasm,
		Transfers: sum.Transfers, Submits: sum.Submits, Stalls: sum.Stalls, Stalled: sum.Stalled,
	}
	for _, k := range sum.Kernels {
		spent := expense{k.Busy, record.Work(k.Work), costs[k.Name]}
		v.Kernels = append(v.Kernels, kernelView{k.Name, k.Calls, k.FLOP, k.Bytes, k.ItemFuel, spent})
	}
	slices.SortStableFunc(v.Kernels, func(a, b kernelView) int { return cmp.Compare(b.Time, a.Time) })
	return v
}

// printProfile prints to stderr, so that stdout holds only the module's bytes.
func (t commands) printProfile(v *jobProfileView, inTeam bool) {
	const picoPerCredit = 1e12
	millis := func(d time.Duration) string { return fmt.Sprintf("%.2f ms", d.Seconds()*1000) }
	percent := func(part, whole uint64) string {
		return fmt.Sprintf("%.1f%%", 100*float64(part)/float64(max(whole, 1)))
	}
	t.State("profile", fmt.Sprintf("%d %s · %s by the provider's clock",
		v.Tasks, humanize.Plural(v.Tasks, "task"), millis(v.Elapsed)))
	work := v.Wasm.Work
	for _, k := range v.Kernels {
		work += k.Work
	}
	w := tabwriter.NewWriter(t.Err, 0, 8, 2, ' ', tabwriter.AlignRight)
	costCell := func(text string) string {
		if inTeam {
			return ""
		}
		return text + "\t"
	}
	fmt.Fprintf(w, "TIME\tSHARE\tGPU-MS\tSHARE\t%sCALLS\t  KERNEL\n", costCell("CREDITS"))
	row := func(name, calls string, e expense) {
		fmt.Fprintf(w, "%s\t%s\t%.3f\t%s\t%s%s\t  %s\n", millis(e.Time), percent(uint64(e.Time), uint64(v.Elapsed)),
			float64(e.Work)/float64(time.Millisecond), percent(uint64(e.Work), uint64(work)),
			costCell(fmt.Sprintf("%.9f", float64(e.Cost)/picoPerCredit)), calls, term.Clean(name))
	}
	for _, k := range v.Kernels {
		name := k.Name
		if k.ItemFuel > 0 {
			name += fmt.Sprintf(", at most %d fuel for an item", k.ItemFuel)
		}
		row(name, fmt.Sprint(k.Calls), k.expense)
	}
	row("(Wasm)", "", v.Wasm)
	row("(transfers)", "", expense{Time: v.Transfers})
	w.Flush()
	t.State("stalls", fmt.Sprintf("%d in %d %s · the module waited %s for results",
		v.Stalls, v.Submits, humanize.Plural(int(v.Submits), "submission"), millis(v.Stalled)))
}
