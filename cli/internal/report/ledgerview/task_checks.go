package ledgerview

import (
	"context"
	"fmt"
	"strings"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// A CheckView is the printed form of a task's check.
type CheckView struct {
	// Result is a record.CheckResult, or one of the states that noCheck returns.
	Result   string         `json:"result"`
	Attempt  uint32         `json:"attempt,omitempty"`
	Provider *record.NodeID `json:"provider,omitempty"`
	Checker  *record.NodeID `json:"checker,omitempty"`
	Entry    uint64         `json:"entry,omitempty"` // the verdict's index in the ledger
	Refund   record.Amount  `json:"refunded_ucr,omitempty"`
	Fault    uint64         `json:"kernel_call,omitempty"` // the first wrong kernel call
	Rounds   uint32         `json:"rounds,omitempty"`
	Parts    uint32         `json:"parts,omitempty"` // how many were examined, unless the whole task was
	// Deadline is when a pending check ends at the latest.
	Deadline term.Stamp `json:"deadline,omitzero"`
}

// States of a task that has no verdict.
const (
	Unchecked    = "unchecked" // the job allows no checks
	NotSampled   = "not-sampled"
	CheckPending = "pending"
)

// TaskChecks holds the verdicts on a task's attempts.
type TaskChecks struct {
	Check    *CheckView  `json:"check,omitempty"`    // of the latest attempt; nil until that has a receipt
	Rejected []CheckView `json:"rejected,omitempty"` // of earlier attempts
	// PassedLeases counts the leases of a durable service that have passed a check.
	PassedLeases int `json:"passed_leases,omitempty"`
}

// ChecksOf reads the verdicts on a job's tasks from the ledger, by shard.
func ChecksOf(
	ctx context.Context, cl *client.Client, info wire.JobInfo, tasks []wire.TaskInfo,
) (map[uint32]TaskChecks, error) {
	all := map[uint32]TaskChecks{}
	var found client.JobChecks
	if info.Terms.Check != record.Unchecked {
		var err error
		if found, err = cl.Checks(ctx, info.Job); err != nil {
			return nil, err
		}
	}
	deadlines := map[record.Ref]term.Stamp{}
	for _, d := range found.Open {
		deadlines[d.Lease] = term.Stamp(d.Deadline)
	}
	for _, x := range tasks {
		if x.Receipt != nil {
			v := CheckView{Result: noCheck(info.Terms.Check, found.Drawn[x.Lease]), Deadline: deadlines[x.Lease]}
			all[x.Shard] = TaskChecks{Check: &v}
		}
	}
	passed := map[record.Ref]bool{}
	for _, r := range found.Verdicts {
		v, c := ViewCheck(r), all[r.Shard]
		if int(r.Shard) < len(tasks) && tasks[r.Shard].Lease == r.Lease && c.Check != nil {
			c.Check = &v
		} else if r.Result.Rejects() { // An earlier attempt may also have passed, with an interim receipt.
			c.Rejected = append(c.Rejected, v)
		}
		if info.Terms.IsDurable() && r.Result.Accepts() && !passed[r.Lease] {
			passed[r.Lease] = true
			c.PassedLeases++
		}
		all[r.Shard] = c
	}
	return all, nil
}

func noCheck(mode record.CheckMode, drawn bool) string {
	switch {
	case mode == record.Unchecked:
		return Unchecked
	case drawn:
		return CheckPending
	}
	return NotSampled
}

// ViewCheck returns the printed form of a verdict.
func ViewCheck(r client.CheckReport) CheckView {
	v := CheckView{Result: r.Result.String(), Attempt: r.Attempt, Provider: &r.Provider, Checker: &r.Gateway,
		Entry: r.Entry, Refund: r.Refund, Fault: r.Fault, Rounds: r.Rounds, Parts: r.Parts}
	if r.Checker != (record.NodeID{}) {
		v.Checker = &r.Checker
	}
	return v
}

// IsRejected reports whether a check has found the result to be wrong.
func (v CheckView) IsRejected() bool {
	return v.Refund > 0 || v.Result == record.CheckFailed.String() || v.Result == record.CheckSuspect.String()
}

// Text describes a verdict in one line.
func (v CheckView) Text() string {
	s := v.Result
	if v.Fault > 0 {
		s += fmt.Sprintf(" at kernel call %d", v.Fault)
	}
	if v.Parts == 1 {
		s += " on 1 part"
	} else if v.Parts > 1 {
		s += fmt.Sprintf(" on %d parts", v.Parts)
	}
	if v.Checker != nil && v.Result != record.CheckSkipped.String() && v.Result != record.CheckUnproven.String() {
		s += ", recomputed by " + v.Checker.Short()
	}
	if v.Refund > 0 {
		s += ", " + humanize.Credits(v.Refund) + " cr refunded"
	}
	return s
}

// Cell returns the task's entry in a table.
func (c TaskChecks) Cell() string {
	s := ""
	if c.Check != nil {
		s = c.Check.Result
	}
	if n := c.PassedLeases; n > 0 && (c.Check == nil || s != CheckPending && !c.Check.IsRejected()) {
		s = fmt.Sprintf("%d %s passed", n, humanize.Plural(n, "lease"))
	}
	if n := len(c.Rejected); n > 0 {
		s = strings.TrimSpace(fmt.Sprintf("%s (%d rejected)", s, n))
	}
	return s
}
