package cmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// A checkedLease is the verdict on one attempt of a task.
type checkedLease struct {
	Shard uint32 `json:"shard"`
	ledgerview.CheckView
	Cost record.Amount `json:"cost_ucr"` // what the tenant has paid for ordering the check

	leases uint32 // set by joinLeases
}

// jobCheck implements `job check`.
func (t commands) jobCheck(ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo) error {
	id := info.Job.JobID()
	if info.Ended == 0 {
		return &term.Refusal{Status: 1, Text: id + " has not ended", Next: "meshctl job wait " + id}
	}
	if err := t.orderChecks(ctx, cl, info); err != nil {
		return err
	}
	found, err := cl.Checks(ctx, info.Job)
	if err != nil {
		return err
	}
	verdicts := finalVerdicts(found.Verdicts)
	rows := []checkedLease{}
	for _, r := range verdicts {
		rows = append(rows, checkedLease{Shard: r.Shard, CheckView: ledgerview.ViewCheck(r), Cost: r.Cost})
	}
	counted := "attempt"
	if info.Terms.IsDurable() && term.ForPeople(c) {
		counted, rows = "leases", joinLeases(rows)
	}
	err = term.List(t.Terminal, c, rows, []term.Column[checkedLease]{
		{Head: "task", Cell: func(v checkedLease) string { return fmt.Sprint(v.Shard) }},
		{Head: counted, Cell: func(v checkedLease) string { return fmt.Sprint(cmp.Or(v.leases, v.Attempt)) }},
		{Head: "provider", Cell: func(v checkedLease) string { return v.Provider.Short() }},
		{Head: "cost", Cell: func(v checkedLease) string { return humanize.Credits(v.Cost) }, Money: true},
		{Head: "result", Cell: checkedLease.Text},
	})
	if err != nil {
		return err
	}
	return checkOutcome(ctx, cl, info, verdicts, waitingError(info.Job, found.Open, cl.IsTeam()))
}

// joinLeases returns one row for all leases of a durable service that have the same provider and verdict.
func joinLeases(rows []checkedLease) (joined []checkedLease) {
	for _, row := range rows {
		i := slices.IndexFunc(joined, func(x checkedLease) bool {
			return *x.Provider == *row.Provider && x.Text() == row.Text()
		})
		if i < 0 {
			row.leases = 1
			joined = append(joined, row)
			continue
		}
		joined[i].leases++
		joined[i].Cost += row.Cost
	}
	return joined
}

// orderChecks closes the job's draws that their gateway has abandoned, and orders checks of the job's other results.
func (t commands) orderChecks(ctx context.Context, cl *client.Client, info wire.JobInfo) error {
	ended, err := cl.EndAbandonedDraws(ctx, info.Job)
	if err != nil {
		return err
	}
	if ended > 0 {
		text := fmt.Sprintf("%d %s had no verdict in time", ended, humanize.Plural(ended, "result"))
		if !cl.IsTeam() {
			text += "; delivered work is paid, and the rest refunded"
		}
		t.State("abandoned", text)
	}
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	err = cl.CheckJob(ctx, info, func(p wire.CheckProgress) {
		scr.At("check", uint64(p.Done), uint64(p.Total), fmt.Sprintf("%d of %d results checked", p.Done, p.Total))
	})
	if ended > 0 && (wire.Is(err, wire.NotFound) || wire.Is(err, wire.Unavailable)) { // The data or its gateway is gone.
		return nil
	}
	return err
}

// waitingError returns an error that says what the job's oldest unfinished check waits for, or nil if there is none.
func waitingError(job record.Ref, open []wire.OpenDraw, isTeam bool) error {
	if len(open) == 0 {
		return nil
	}
	d, what := open[0], "the provider's evidence; without that, you are refunded"
	switch {
	case isTeam && d.Delivered:
		what = "a checker; without one, the result stays unchecked"
	case isTeam:
		what = "the provider's evidence; without that, the result stays unchecked"
	case d.Delivered:
		what = "a checker; without one, the result is paid unchecked"
	}
	return &term.Refusal{Status: 1, Next: "meshctl job get " + job.JobID(), Text: fmt.Sprintf(
		"%s: task %d: the check is still waiting for %s after %v", job.JobID(), d.Shard, what, term.Stamp(d.Deadline))}
}

// finalVerdicts returns the last verdict on each lease, by task and attempt.
func finalVerdicts(all []client.CheckReport) []client.CheckReport {
	last := slices.Clone(all)
	slices.Reverse(last)
	slices.SortStableFunc(last, func(a, b client.CheckReport) int {
		return slices.Compare([]uint32{a.Shard, a.Attempt}, []uint32{b.Shard, b.Attempt})
	})
	return slices.CompactFunc(last, func(a, b client.CheckReport) bool { return a.Lease == b.Lease })
}

// checkOutcome returns an error unless a check has accepted the final result of every task. Attempts that were replaced
// do not count. The error waiting, which may be nil, describes unfinished checks, and is returned unless some result
// was rejected.
func checkOutcome(
	ctx context.Context, cl *client.Client, info wire.JobInfo, verdicts []client.CheckReport, waiting error,
) error {
	results, id := map[record.Ref]record.CheckResult{}, info.Job.JobID()
	for _, r := range verdicts {
		results[r.Lease] = r.Result
		if info.Terms.IsDurable() && r.Result.Rejects() { // The caller has already used these replies.
			return &term.Refusal{Status: 7, Text: id + ": a check has rejected some of the service's calls",
				Next: "discard its replies, and submit the job again"}
		}
	}
	undecided := waiting
	for x, err := range cl.Tasks(ctx, info.Job) {
		switch result := results[x.Lease]; {
		case err != nil:
			return err
		case result == record.CheckUnproven:
			return &term.Refusal{Status: 7, Next: "discard its outputs, and submit the job again",
				Text: fmt.Sprintf("%s: task %d: the provider has not proven the result", id, x.Shard)}
		case result.Rejects():
			return &term.Refusal{Status: 7, Text: fmt.Sprintf("%s: task %d: the result is wrong", id, x.Shard),
				Next: "discard its outputs, and submit the job again"}
		case x.Receipt != nil && result == 0 && undecided == nil:
			undecided = &term.Refusal{Status: 1, Next: "meshctl job get " + id, Text: fmt.Sprintf(
				"%s: task %d: the check is still waiting for a checker, unless the result is no longer retained", id, x.Shard)}
		case x.Receipt != nil && !result.Accepts() && undecided == nil:
			text := fmt.Sprintf("%s: task %d: the result could not be checked", id, x.Shard)
			if !cl.IsTeam() {
				text += ", and you were not charged"
			}
			undecided = &term.Refusal{Status: 1, Next: "ask the gateway's operator why, or try again", Text: text}
		}
	}
	return undecided
}
