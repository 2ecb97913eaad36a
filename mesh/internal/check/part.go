package check

import (
	"math"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A Part is a recomputation that any checker can run, together with the rule that judges its outcome.
type Part struct {
	Task  wire.Recomputation
	Judge func(wire.Recomputed) Verdict
}

// WhyWrongState is the reason for rejecting a provider whose state does not open its commitment.
const WhyWrongState = "the provider's state is not the one that it committed to"

// WholePart returns the part that runs a task from a snapshot to its end. A zero snapshot means the task's beginning.
func (c Claim) WholePart(task wire.Recomputation, from record.Blob) Part {
	task.Resume = from
	return Part{task, func(got wire.Recomputed) Verdict { return Judge(c, got, from.Size > 0) }}
}

// IntervalPart returns the part that runs an interval from a state. The state must have passed Runner.Opens, unless the
// interval is the first. The results, the bill and the commitment at the end must all agree with the claim.
func (c Claim) IntervalPart(task wire.Recomputation, x Interval, state record.Blob) Part {
	run := Run{Recomputation: task}
	run.Resume, run.FromCommitment = state, !x.IsFirst()
	if x.To.Step > 0 {
		run.endAt(x.To.Step)
	}
	return Part{run.Recomputation, func(got wire.Recomputed) Verdict {
		switch {
		case got.End == record.BadModule && !x.IsFirst():
			return rejected(record.CheckFailed, WhyWrongState)
		case x.To.Step == 0:
			return c.verdict(got, difference(c.lastInterval(x, task.Body), got, true))
		case got.Trace.Committed != x.To:
			return c.verdict(got, "the state or the bill differs from the provider's commitment")
		}
		return Verdict{Result: record.CheckPassed}
	}}
}

// DeviceMemory returns an upper bound on the device memory that the claimed run can have had, or zero if the receipt
// does not describe all of its devices. The bound exceeds the advertised memory, because more of a GPU may have become
// free since the advert.
func (c Claim) DeviceMemory(job record.Job) uint64 {
	if c.Receipt.Before != nil || job.Needs.DeviceCount() > 1 {
		return 0
	}
	return 2 * min(c.Receipt.Device.VRAM, math.MaxInt64)
}
