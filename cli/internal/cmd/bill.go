package cmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"idlemesh/cli/internal/exchange"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// billOptions say how printBill presents a job.
type billOptions struct {
	exchange   record.ExchangeTerms // zero if the mesh has no currency
	dir        string               // where the outputs were saved
	hasJobFile bool
	wide       bool
}

// printBill prints a job's one-line bill to stderr, with any findings of its checks. Only a terminal gets the next
// steps.
func (t commands) printBill(m record.Mesh, o outcome, b billOptions) {
	id, dir := o.info.Job.JobID(), b.dir
	if n, bytes := o.outputs(); n > 0 && dir != "" {
		t.Hint("outputs", fmt.Sprintf("%s · %d %s, %s · hashes match",
			dir, n, humanize.Plural(n, "file"), humanize.Size(bytes)))
	} else if n > 0 {
		t.Hint("outputs", fmt.Sprintf("%d %s, %s · download with: meshctl job result %s --output-dir DIR",
			n, humanize.Plural(n, "file"), humanize.Size(bytes), id))
	}
	t.State(o.billLabel(), o.billText(b.exchange)+o.uncheckedText())
	if text := o.stepsText(); text != "" {
		t.State("steps", text)
	}
	for _, x := range o.tasks {
		t.printFindings(x.Shard, x.checks)
	}
	isVerified := o.info.Terms.Check == record.CheckAll
	if _, ran := o.lastSettled(); ran && isVerified && !o.inTeam {
		t.State("trust", trustText(o)+" · the bill includes the checks")
	} else if ran && (isVerified || b.wide) {
		t.State("trust", trustText(o))
	}
	if b.wide {
		for _, d := range o.billDetails(m, dir) {
			t.State(d.label, d.text)
		}
	}
	if dir != "" && b.hasJobFile {
		t.Hint("rerun", "meshctl submit --job "+term.ShellWord(filepath.Join(dir, jobFileName)))
	}
}

func (o outcome) billLabel() string {
	if o.inTeam {
		return "used"
	}
	return "bill"
}

// billText says what ran, for how long and on which devices. Outside a team, it adds what that cost.
func (o outcome) billText(terms record.ExchangeTerms) string {
	var wall, waited uint64
	var devices []string
	for _, run := range o.meteredRuns() {
		wall += run.wall
		waited += run.rented
		devices = append(devices, o.deviceText(run.device))
	}
	what, took := cmp.Or(o.info.Name, o.info.Job.JobID()), humanize.Span(record.Millis(wall))
	var cost string
	if !o.inTeam {
		cost = " · " + exchange.Describe(terms, o.spent())
	}
	switch n := len(devices); {
	case n == 0 && o.inTeam:
		return "no task has finished"
	case n == 0 && o.spent() == 0:
		return "nothing ran, and nothing was charged"
	case n == 0:
		return what + " did not finish" + cost
	case n > 1 && o.service == nil:
		what, took = fmt.Sprintf("%d tasks of %s", n, what), took+" in total"
	}
	if devices = slices.Compact(sorted(devices)); len(devices) > 2 {
		devices = []string{fmt.Sprintf("%d kinds of device", len(devices))}
	}
	if waited > 0 {
		cost += ", with rent for waiting " + humanize.Span(record.Millis(waited))
	}
	return fmt.Sprintf("%s ran %s on %s%s", what, took, strings.Join(devices, " and "), cost)
}

func (o outcome) deviceText(d record.Device) string {
	if gpus := o.info.Terms.Needs.GPUs; gpus > 1 {
		return fmt.Sprintf("%s (%d GPUs)", term.Device(d), gpus)
	}
	return term.Device(d)
}

// exchangeTerms returns the zero value if no keeper responds in time, because a bill in credits is still complete.
func exchangeTerms(ctx context.Context, cl *client.Client) record.ExchangeTerms {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	terms, _ := cl.ExchangeTerms(ctx)
	return terms
}

type billDetail struct{ label, text string }

// billDetails returns how the price came about and, if the last payment has been proven, how to verify it.
func (o outcome) billDetails(m record.Mesh, dir string) []billDetail {
	details := []billDetail{{"metered", o.meteredText()}}
	x, ok := o.lastSettled()
	if !ok || x.head == 0 {
		return details
	}
	proof := fmt.Sprintf("ledger entry %d (tree size %d) · signed by %d of %d keepers",
		x.Entry, x.head, m.Quorum, len(m.Keepers))
	check := fmt.Sprintf("meshctl ledger verify, or export the proof: meshctl ledger prove %d --out proof.tlog",
		x.Entry)
	if dir != "" {
		file := filepath.Join(o.taskDir(dir, x), proofName)
		proof += " · " + file
		check = "meshctl ledger verify " + term.ShellWord(file)
	}
	return append(details, billDetail{"proof", proof}, billDetail{"check", check})
}

// detailedBill returns the bill of an ended job for `job get`. That command works while the keepers are down, so the
// proof is left out unless it arrives quickly.
func detailedBill(ctx context.Context, cl *client.Client, info wire.JobInfo, tasks []liveTask) []billDetail {
	o := outcome{info: info, inTeam: cl.IsTeam()}
	for _, x := range tasks {
		o.tasks = append(o.tasks, taskOutcome{TaskInfo: x.info, checks: x.TaskChecks})
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var unproven []billDetail
	var err error
	if o.service, err = serviceRuns(ctx, cl, info); err != nil {
		unproven = []billDetail{{"leases", "the totals may lack earlier leases: " + err.Error()}}
	}
	if last, ok := o.lastSettled(); ok {
		if err := last.prove(ctx, cl); err != nil {
			unproven = append(unproven, billDetail{"proof", "not verified: " + err.Error()})
		} else {
			o.tasks[slices.IndexFunc(o.tasks, func(x taskOutcome) bool { return x.Shard == last.Shard })] = last
		}
	}
	bill := []billDetail{{o.billLabel(), o.billText(exchangeTerms(ctx, cl)) + o.uncheckedText()}}
	return slices.Concat(bill, o.billDetails(cl.Mesh().Value, ""), unproven)
}

// lastSettled returns the finished task whose payment was recorded last in the ledger.
func (o outcome) lastSettled() (last taskOutcome, ok bool) {
	for _, x := range o.tasks {
		if x.Receipt != nil && (!ok || x.Entry > last.Entry) {
			last, ok = x, true
		}
	}
	return last, ok
}

func (o outcome) outputs() (n int, bytes uint64) {
	for _, x := range o.tasks {
		for _, out := range x.manifest.Outputs {
			n, bytes = n+1, bytes+out.Blob.Size
		}
	}
	return n, bytes
}

// meteredText formats a job's total price, GPU time used, hourly rate, refund and the providers that ran the job.
func (o outcome) meteredText() string {
	var (
		work      record.Work
		meter     = map[string]bool{}
		providers []string
	)
	low, high := record.Amount(0), record.Amount(0)
	for _, run := range o.meteredRuns() {
		if len(providers) == 0 || run.rate < low {
			low = run.rate
		}
		high = max(high, run.rate)
		work += run.work
		meter[run.meter] = true
		s := run.provider.Short() + " " + o.deviceText(run.device)
		if !slices.Contains(providers, s) {
			providers = append(providers, s)
		}
	}
	if len(providers) == 0 && o.inTeam {
		return "nothing"
	}
	if len(providers) == 0 {
		return fmt.Sprintf("%s cr · nothing ran · refunded %s",
			humanize.Credits(o.spent()), humanize.Credits(o.refund()))
	}
	rate := humanize.Credits(low)
	if high != low {
		rate += " to " + humanize.Credits(high)
	}
	if len(providers) > 3 {
		providers = append(providers[:3], fmt.Sprintf("%d more", len(providers)-3))
	}
	meters := strings.Join(slices.Sorted(maps.Keys(meter)), " and ")
	if o.inTeam {
		return fmt.Sprintf("%s (by %s) · %s", humanize.Work(work), meters, strings.Join(providers, ", "))
	}
	what := fmt.Sprintf("%s at %s cr/GPU-h (metered by %s)", humanize.Work(work), rate, meters)
	return fmt.Sprintf("%s cr for %s%s · refunded %s · %s",
		humanize.Credits(o.spent()), o.rentText(), what, humanize.Credits(o.refund()), strings.Join(providers, ", "))
}

// rentText returns the words that precede the work in a bill, or "" if no task paid rent.
func (o outcome) rentText() string {
	if rented := o.serviceTotal().rented; rented > 0 {
		return fmt.Sprintf("rent while waiting %s, and for ", humanize.Span(record.Millis(rented)))
	}
	var renters, settled int
	var idle uint64
	for _, x := range o.tasks {
		if x.Receipt == nil {
			continue
		}
		settled++
		if x.Receipt.Value.Usage.PaysRent() {
			renters, idle = renters+1, idle+x.Receipt.Value.Usage.Idle
		}
	}
	waited := humanize.Span(record.Millis(idle))
	switch renters {
	case 0:
		return ""
	case settled:
		return fmt.Sprintf("rent while waiting %s, which exceeds the work of ", waited)
	}
	return fmt.Sprintf("rent of %d of %d tasks, which waited %s, and for the others' part of ", renters, settled, waited)
}

// stepsText formats the average price of a training step, or returns "" unless the job is one task that reports the
// metric "steps". The module cannot compute this price, because the auction sets it.
func (o outcome) stepsText() string {
	if o.info.Terms.Shards != 1 || len(o.tasks) != 1 || o.inTeam {
		return ""
	}
	for _, m := range o.tasks[0].manifest.Metrics {
		if m.Name == "steps" && m.Value >= 1 && m.Value <= math.MaxUint32 {
			// A step of a small model costs less than the smallest amount.
			perThousand := humanize.Credits(record.Amount(record.MulDiv(uint64(o.spent()), 1000, uint64(m.Value))))
			if perThousand == humanize.Credits(0) {
				perThousand = "under " + humanize.Credits(record.Amount(math.Ceil(1000/m.Value)))
			}
			return fmt.Sprintf("%d · %s cr per 1,000 steps, including the start of the job", uint64(m.Value), perThousand)
		}
	}
	return ""
}

func trustText(o outcome) string {
	n, retries, preempted := 0, 0, 0
	for _, x := range o.tasks {
		if x.Receipt != nil {
			n++
			retries += int(x.Attempt) - 1 - int(x.Preempted) - len(x.checks.Rejected)
			preempted += int(x.Preempted)
		}
	}
	s := "receipt signed by the provider"
	if n != 1 {
		s = fmt.Sprintf("%d receipts signed by their providers", n)
	}
	s += " · " + o.checksText()
	if retries > 0 {
		s += fmt.Sprintf(" · %d %s after a node was lost", retries, humanize.Plural(retries, "new attempt"))
	}
	if preempted > 0 {
		s += fmt.Sprintf(" · preempted %d %s", preempted, humanize.Plural(preempted, "time"))
	}
	return s
}
