package cli

import (
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// printBill prints a job's summary to stderr. It always prints the price, the ledger proof and the command that
// verifies the proof. It prints the other lines only on a terminal.
func (t commands) printBill(m record.Mesh, o outcome, dir string, hasJobFile bool) {
	id := o.info.Job.JobID()
	t.Hint("done", o.doneText())
	if n, bytes := o.outputs(); n > 0 && dir != "" {
		t.Hint("outputs", fmt.Sprintf("%s · %d %s, %s · hashes match",
			dir, n, humanize.Plural(n, "file"), humanize.Size(bytes)))
	} else if n > 0 {
		t.Hint("outputs", fmt.Sprintf("%d %s, %s · download with: meshctl job result %s --output-dir DIR",
			n, humanize.Plural(n, "file"), humanize.Size(bytes), id))
	}
	t.State("bill", o.billText())
	if text := o.stepsText(); text != "" {
		t.State("steps", text)
	}
	for _, x := range o.tasks {
		t.printFindings(x.Shard, x.checks)
	}
	x, ok := o.lastSettled()
	if !ok {
		return
	}
	if o.info.Terms.Check == record.CheckAll {
		t.State("trust", trustText(o)+" · the bill includes the checks")
	} else {
		t.Hint("trust", trustText(o))
	}
	proof := fmt.Sprintf("ledger entry %d (tree size %d) · signed by %d of %d keepers",
		x.Entry, x.head, m.Quorum, len(m.Keepers))
	check := fmt.Sprintf("meshctl ledger verify, or export the proof: meshctl ledger prove %d --out proof.tlog",
		x.Entry)
	if dir != "" {
		file := filepath.Join(o.taskDir(dir, x), proofName)
		proof += " · " + file
		check = "meshctl ledger verify " + file
	}
	t.State("proof", proof)
	t.State("check", check)
	if dir != "" && hasJobFile {
		t.Hint("rerun", "meshctl submit --job "+filepath.Join(dir, jobFileName))
	}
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

func (o outcome) doneText() string {
	took := o.info.Ended - o.info.Created
	if o.info.Terms.Shards == 1 {
		return fmt.Sprintf("%s in %s", o.state(), humanize.Span(took))
	}
	return fmt.Sprintf("%s: %d of %d tasks in %s", o.state(), o.info.Done, o.info.Terms.Shards, humanize.Span(took))
}

func (o outcome) outputs() (n int, bytes uint64) {
	for _, x := range o.tasks {
		for _, out := range x.manifest.Outputs {
			n, bytes = n+1, bytes+out.Blob.Size
		}
	}
	return n, bytes
}

// billText formats a job's bill: total price, GPU time used, hourly rate, refund and the providers that ran the job.
func (o outcome) billText() string {
	var (
		work      record.Work
		meter     = map[string]bool{}
		providers []string
	)
	low, high := record.Amount(0), record.Amount(0)
	for _, x := range o.tasks {
		if x.Receipt == nil {
			continue
		}
		r := x.Receipt.Value
		if len(providers) == 0 || x.Rate < low {
			low = x.Rate
		}
		high = max(high, x.Rate)
		work += r.Usage.Work
		if r.Before != nil { // the task resumed from a snapshot, so the price includes its earlier attempts
			work += r.Before.Work
		}
		meter[r.Usage.Meter.String()] = true
		s := x.Receipt.By().Short() + " " + term.Device(r.Device)
		if gpus := o.info.Terms.Needs.GPUs; gpus > 1 {
			s += fmt.Sprintf(" (%d GPUs)", gpus)
		}
		if !slices.Contains(providers, s) {
			providers = append(providers, s)
		}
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
	what := fmt.Sprintf("%s at %s cr/GPU-h (metered by %s)",
		workText(work), rate, strings.Join(slices.Sorted(maps.Keys(meter)), " and "))
	return fmt.Sprintf("%s cr for %s%s · refunded %s · %s",
		humanize.Credits(o.spent()), o.rentText(), what, humanize.Credits(o.refund()), strings.Join(providers, ", "))
}

// rentText returns the words that precede the work in a bill, or "" if no task paid rent.
func (o outcome) rentText() string {
	var renters, settled int
	var idle uint64
	for _, x := range o.tasks {
		if x.Receipt == nil {
			continue
		}
		if settled++; x.Receipt.Value.Usage.PaysRent() {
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
	if o.info.Terms.Shards != 1 || len(o.tasks) != 1 {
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

// workText formats an amount of work as the time that the reference GPU would need for it.
func workText(w record.Work) string {
	hours := float64(w) / 3.6e12
	switch {
	case hours >= 0.01:
		return fmt.Sprintf("%.2f GPU-h", hours)
	case w >= 1e9:
		return fmt.Sprintf("%.1f GPU-s", float64(w)/1e9)
	}
	return fmt.Sprintf("%.3f GPU-ms", float64(w)/1e6)
}

func trustText(o outcome) string {
	n, retries, preempted := 0, 0, 0
	for _, x := range o.tasks {
		if x.Receipt != nil {
			n++
			retries += int(x.Receipt.Value.Attempt) - 1 - int(x.Preempted) - len(x.checks.Rejected)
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
		s += fmt.Sprintf(" · preempted %d %s by a higher tier", preempted, humanize.Plural(preempted, "time"))
	}
	return s
}
