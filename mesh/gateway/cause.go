package gateway

import (
	"cmp"
	"fmt"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/plan"
	"idlemesh/mesh/wire"
)

// causeLocked returns a detailed error for a job that closes unfinished, or nil if the reason needs no detail.
func (j *job) causeLocked(why record.Reason) *wire.Error {
	switch {
	case j.failure.cause != nil:
		return j.failure.cause
	case why == record.GivenUp:
		e := &wire.Error{
			Code: wire.Internal, Text: "the task has used all of its retries",
			Next: "submit it again, with more --retries",
		}
		if j.body.Pool && !j.isElasticLocked() {
			e.Next = "submit it again: a pool cannot continue after losing a task"
		}
		for i, t := range j.plan.Tasks {
			if t.Phase == plan.Failed {
				e.Text = fmt.Sprintf("task %d was lost %d times, most recently by %s: %s", i, t.Runs(), t.Node.Short(),
					cmp.Or(j.failure.lastLoss, "the gateway was restarted meanwhile"))
				break
			}
		}
		return e
	case why == record.Unaffordable:
		return &wire.Error{Code: wire.Funds,
			Text: fmt.Sprintf("the remaining budget of %v credits is too small for another attempt",
				j.signed.Value.MaxTotal+j.plan.Added),
			Next: "submit it again, with a larger --max-total"}
	case why == record.Expired && j.plan.IsAsleep():
		next := "submit it again, with a longer --retention"
		if j.signed.Value.KeepsOnlyCopies() {
			next = "meshctl job result " + j.ref.JobID() + " --output-dir DIR"
		}
		return &wire.Error{Code: wire.NotFound, Text: "the service has slept until the end of its retention or its expiry",
			Next: next}
	case why == record.Expired:
		return &wire.Error{
			Code: wire.NoMatch, Text: "no provider accepted the job before it expired", Next: "meshctl node status",
		}
	}
	return nil
}

// noOwnKernelsLocked returns the error of a job whose own kernels the device of a single node cannot run.
func (j *job) noOwnKernelsLocked() *wire.Error {
	e := &wire.Error{Code: wire.NoMatch, Text: "this machine's device runs no own kernels",
		Next: "meshctl doctor --full to test it, or meshctl node run --device cpu and submit the job again"}
	if j.failure.lastLoss != "" {
		e.Text += "; the last attempt was lost: " + j.failure.lastLoss
	}
	return e
}

// taskFailure returns the error of a finished task, or nil if it succeeded. For a service, reaching the time limit
// counts as success.
func taskFailure(task int, r record.Receipt, service bool) *wire.Error {
	why := r.End.String()
	switch {
	case r.End == record.Exited && r.Exit == 0 || r.End == record.TimedOut && service:
		return nil
	case r.End == record.Exited:
		why = fmt.Sprintf("the module exited with code %d", r.Exit)
	}
	return &wire.Error{Code: wire.Internal, Text: fmt.Sprintf("task %d: %s", task, why)}
}

// checkFailure returns the error of a finished task whose result must not be used, or nil.
func checkFailure(shard int, t plan.Task, mode record.CheckMode) *wire.Error {
	switch {
	case t.Checked.Rejects():
		return &wire.Error{Code: wire.Unverified, Text: fmt.Sprintf("task %d: a check has rejected the result", shard),
			Next: "discard its outputs, and submit the job again"}
	case mode == record.CheckAll && !t.Checked.Accepts():
		return &wire.Error{Code: wire.Unverified, Text: fmt.Sprintf("task %d: the result could not be checked", shard),
			Next: "ask the gateway's operator why, or submit the job without --verify"}
	}
	return nil
}

// earlierResponsesFailureLocked returns an error if a service whose tenant pays for full checks may have sent responses
// that no check has accepted. A later attempt replaces an earlier one's outputs, but cannot take back its responses.
func (j *job) earlierResponsesFailureLocked(shard int) *wire.Error {
	if !j.body.Service || j.signed.Value.Check != record.CheckAll {
		return nil
	}
	t := j.plan.Tasks[shard]
	hasNotPassed := func(s plan.Settlement) bool { return !s.Checked.Accepts() }
	all := t.Settlements()
	isComplete := len(all) == int(t.Attempt)
	if j.signed.Value.IsDurable() { // A durable service's plan omits the leases that have passed.
		isComplete = t.Chain.Lost == 0
	}
	if isComplete && !slices.ContainsFunc(all, hasNotPassed) {
		return nil
	}
	return &wire.Error{Code: wire.Unverified, Next: "discard the service's responses, and submit the job again",
		Text: fmt.Sprintf("task %d: an earlier attempt has not passed a check", shard)}
}

// endErrLocked returns the error with which an ended job is reported, or nil.
func (j *job) endErrLocked() *wire.Error {
	if slices.ContainsFunc(j.plan.Tasks, plan.Task.IsRefuted) {
		return errRefuted()
	}
	reason := j.logged.operatorsReason
	if reason != "" && !j.logged.stopped && j.plan.Closed == record.ByTenant {
		return wire.CancelledByOperator(reason)
	}
	if !j.logged.stopped || j.plan.Closed != record.ByTenant || j.failure.cause != nil {
		return j.failure.cause
	}
	for shard, t := range j.plan.Tasks {
		if t.Checked.Rejects() {
			return checkFailure(shard, t, j.signed.Value.Check)
		}
	}
	if reason != "" {
		return wire.StoppedByOperator(reason)
	}
	return wire.Stopped()
}
