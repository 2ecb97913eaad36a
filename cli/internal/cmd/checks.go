package cmd

import (
	"fmt"

	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// printFindings prints a line for each result that a check has rejected.
func (t commands) printFindings(shard uint32, c ledgerview.TaskChecks) {
	all := c.Rejected
	if c.Check != nil && c.Check.IsRejected() {
		all = append(all[:len(all):len(all)], *c.Check)
	}
	for _, v := range all {
		t.State("finding",
			fmt.Sprintf("task %d on %s: %s · ledger entry %d", shard, v.Provider.Short(), v.Text(), v.Entry))
	}
}

// uncheckedWarning returns the warning, shown before submission, that no machine may be able to check a job's results.
func uncheckedWarning(why string, isCertain bool) string {
	if isCertain {
		return "the results will not be checked: " + term.Clean(why)
	}
	return "the results may go unchecked: " + term.Clean(why)
}

// uncheckedText returns the note at the end of a bill that some results could not be checked, or "" if all could.
func (o outcome) uncheckedText() string {
	n := 0
	for _, x := range o.tasks {
		if v := x.checks.Check; v != nil && (v.Result == ledgerview.Unchecked || v.Result == record.CheckSkipped.String()) {
			n++
		}
	}
	switch n {
	case 0:
		return ""
	case len(o.tasks):
		return " · unchecked"
	}
	return fmt.Sprintf(" · %d of %d results unchecked", n, len(o.tasks))
}

// checksText summarises how a job's results were checked.
func (o outcome) checksText() string {
	if len(o.tasks) == 1 && o.tasks[0].checks.PassedLeases > 0 {
		return "check: " + o.tasks[0].checks.Cell()
	}
	if len(o.tasks) == 1 && o.tasks[0].checks.Check != nil {
		switch v := o.tasks[0].checks.Check; v.Result {
		case ledgerview.Unchecked:
			return "result not checked"
		case ledgerview.NotSampled:
			return "not drawn for a check"
		default:
			return "check: " + v.Text()
		}
	}
	passed := 0
	for _, x := range o.tasks {
		if v := x.checks.Check; v != nil && (v.Result == record.CheckPassed.String() ||
			v.Result == record.CheckClose.String()) {
			passed++
		}
	}
	return fmt.Sprintf("%d of %d results checked", passed, len(o.tasks))
}

// withholds reports whether the job's outputs must not be printed or saved, because the tenant asked for checked
// results and these are not.
func (o outcome) withholds() bool {
	return o.info.Terms.Check == record.CheckAll && o.info.Err != nil && o.info.Err.Code == wire.Unverified
}

// errPrintedWrong is returned if the output that a task has streamed differs from that of its receipt.
func errPrintedWrong(job record.Ref, x taskOutcome) error {
	why := "the provider streamed other output than its receipt covers"
	if len(x.checks.Rejected) > 0 {
		why = "the task has run again"
	} else if x.Attempt > 1 {
		why = "the task was retried, and its result has other output"
	}
	return &term.Refusal{
		Status: 7, Text: job.JobID() + ": the output above was wrong; " + why,
		Next: "meshctl job logs " + job.JobID(),
	}
}
