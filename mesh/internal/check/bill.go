package check

import (
	"context"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/taskspec"
)

// CanMeter reports whether CheckBill applies to a task, unless that is checked in intervals.
func (r *Runner) CanMeter(run Run) bool {
	return r.Meter != nil && taskspec.Tracing(run.Job.Value, run.Body).Reads
}

// CheckBill runs a service's module on the requests and the device reads in its trace, and meters the kernels without
// computing them. That verifies the whole bill, and that the reads lead to the responses. It does not verify the reads.
// An error says nothing about the claim.
func (r *Runner) CheckBill(ctx context.Context, run Run, c Claim, limit time.Duration) (Verdict, error) {
	run.onlyMeter, run.Limit = true, limit
	got, _, err := r.execute(ctx, run)
	if err != nil {
		return Verdict{}, err
	}
	got.Trace.Chain, got.Outputs = c.Trace.Chain, c.Outputs
	v := Judge(c, got, false)
	if v.Result == record.CheckPassed && c.Trace.Tolerant { // The claim would have kept the reads from being checked.
		return rejected(record.CheckFailed, "the manifest claims a tolerance that the trace does not have"), nil
	}
	return v, nil
}
