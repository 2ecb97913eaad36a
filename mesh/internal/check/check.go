// Package check recomputes tasks, compares the outcome with what their providers reported, and bisects a difference
// down to one kernel call.
//
// Judge and Locate decide, and do no I/O of their own. A Runner executes, and is safe for concurrent use.
//
// # Terms
//
//   - A claim is what a provider has signed about a task: its result, its bill and its trace.
//   - A trace records a run's external events and its commitments, which are hashes of its state.
//   - A snapshot opens a commitment if it has that hash. An interval is the work between two commitments.
//   - A durable service is a job that answers calls, and ends each of its leases at a snapshot.
//   - A rank is one task of a pool, whose tasks send each other messages.
package check

import (
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// A Claim is what a provider has signed about a task.
type Claim struct {
	Receipt record.Receipt
	Trace   record.Trace
	Outputs record.Ref // hash of the outputs that the tenant received; see Runner.HashOutputs
	Mode    record.CheckMode
	// Untraced is set if the provider has signed a delivery that the trace lacks. See Runner.Traces.
	Untraced bool
	// Prefix is set if the trace may cover only the beginning of the run, because the receipt may have been signed at a
	// snapshot while the run went on.
	Prefix bool
	// State is the commitment to the snapshot at which a lease ends as record.Saved. See Runner.OpenLease.
	State trace.Commitment
}

// fuelSlack is how much further than the claimed fuel an interrupted run is recomputed.
const fuelSlack = 64 << 20

// interrupted reports whether something outside the run ended it. A provider reports a run that has used up its funds
// as over its limit.
func (c Claim) interrupted() bool {
	end := c.Receipt.End
	return end == record.TimedOut || end == record.Cancelled || end == record.NodeLost || end == record.Saved ||
		end == record.OverLimit && c.Trace.Cut
}

// fullSize is the size in bytes above which a trace may have had no room for its next step.
const fullSize = trace.Max - 2*trace.MaxData

// mayBeFull reports whether the trace may have been cut because it had no room for an event.
func (c Claim) mayBeFull() bool {
	return c.Trace.Cut && (c.Trace.Tolerant || c.Trace.Events.Size > fullSize)
}

// full reports whether a recomputation confirms that. Otherwise a provider could cut its trace wherever it stops
// working.
func (c Claim) full(got wire.Recomputed) bool { return c.mayBeFull() && got.Trace.Size > fullSize }

// Answers reports whether a checker's recomputation can decide the claim. A checker of an older release neither
// compares reads nor measures the trace.
func (c Claim) Answers(got wire.Recomputed) bool {
	return got.Trace.Size > 0 || !got.Trace.Tolerant && !c.Trace.Tolerant && !c.mayBeFull()
}

// Recomputation returns what a checker is told about the run.
func (c Claim) Recomputation(body record.Body, time record.Millis) wire.Recomputation {
	const most = 1 << 60 // The claim is untrusted, and the sum must not overflow.
	fuel := min(c.Receipt.Usage.Fuel, most)
	if before := c.Receipt.Before; before != nil {
		fuel += min(before.Fuel, most)
	}
	t := record.Trace{Inline: c.Trace.Inline, Events: c.Trace.Events, Cut: c.interrupted() || c.mayBeFull()}
	if t.Cut {
		t.Steps = c.Trace.Steps
	}
	body.Nearby = nil // The tenant's round trips would tell a checker where the tenant is.
	return wire.Recomputation{Body: body, Time: time, Trace: t, Fuel: fuel + fuelSlack}
}

// A Verdict is the result of a check, with the reason for any result other than a pass.
type Verdict struct {
	Result record.CheckResult
	Why    string
	Cause  Cause // set if the result is record.CheckSkipped
}

// A Cause says why a result went unchecked.
type Cause string

// These causes are shown by meshctl mesh status.
const (
	OptedOut   Cause = "opted-out"  // the job allows no checks
	TooLarge   Cause = "too-large"  // no checker has the time or the memory
	TraceFull  Cause = "trace-full" // the task's external events have exceeded trace.Max
	NoData     Cause = "no-data"    // the job's data was erased, has expired or cannot be read
	Undecided  Cause = "undecided"  // one checker contradicts the provider, without a proof
	Overloaded Cause = "overloaded" // other checks have occupied the gateway
)

func rejected(result record.CheckResult, why string) Verdict {
	return Verdict{Result: result, Why: why}
}

func skipped(cause Cause, why string) Verdict { return Verdict{record.CheckSkipped, why, cause} }

// Judge compares a claim with a recomputation. The flag says that the recomputation began at the lease's snapshot.
//
// Only a difference that no honest node can produce is a failure. One that an inexact device or a shortage of memory
// could explain is refunded without a fine. The provider's release explains nothing, since all of them compute and
// count alike.
func Judge(c Claim, got wire.Recomputed, fromSnapshot bool) Verdict {
	return c.verdict(got, difference(c, got, fromSnapshot))
}

// verdict returns the verdict on a claim from which a recomputation differs as why says, or not at all if that is "".
func (c Claim) verdict(got wire.Recomputed, why string) Verdict {
	r := c.Receipt
	onCPU := kernel.Info{Backend: r.Device.Backend, Simulated: r.Device.Simulated}.OnCPU()
	switch {
	case got.Trace.Tolerant && onCPU && r.Before == nil:
		return rejected(record.CheckFailed, "a CPU claims that its results are not exact")
	case got.Trace.Tolerant && !c.Trace.Tolerant && !c.Trace.Constrained && r.Before == nil && r.End == record.Exited:
		// The gateway would have sampled the task more often.
		return rejected(record.CheckFailed, "the manifest hides that the trace is not exact")
	case got.Trace.Restored && (r.Before == nil || c.Mode == record.CheckAll):
		return rejected(record.CheckFailed, "the run used a checkpoint that it was not given")
	}
	switch {
	case why == "" && c.full(got):
		return skipped(TraceFull, "the trace is full; the part that it covers is right")
	case why == "" && got.Trace.Tolerant:
		return Verdict{Result: record.CheckClose}
	case why == "":
		return Verdict{Result: record.CheckPassed}
	case got.Trace.Constrained && !c.Trace.Constrained:
		return skipped(TooLarge, "the checker ran out of memory")
	case c.Trace.Constrained && r.ExitCode() != 0:
		return rejected(record.CheckUnproven, "the trace does not end where the node ran short of memory")
	case got.Trace.Tolerant || c.Trace.Constrained:
		return rejected(record.CheckSuspect, why)
	}
	return rejected(record.CheckFailed, why)
}

// difference describes the first way in which a recomputation contradicts a claim, or returns "".
func difference(c Claim, got wire.Recomputed, fromSnapshot bool) string {
	r, t := c.Receipt, got.Trace
	switch {
	case t.Outliers > 0:
		return "the results are outside the tolerance"
	case t.Chain != c.Trace.Chain || t.Steps != c.Trace.Steps || t.Calls != c.Trace.Calls:
		return "the intermediate results differ"
	case c.full(got):
		return ""
	case c.Untraced:
		return whyUntraced
	case r.End == record.Saved && !t.Tolerant && t.Committed != c.State:
		return "the snapshot differs from the state that the calls lead to"
	case c.interrupted():
	case r.End != got.End || r.ExitCode() != (record.Outcome{End: got.End, Exit: got.Exit}).ExitCode():
		return fmt.Sprintf("the task ends as %v with code %d, not as %v with %d", got.End, got.Exit, r.End, r.Exit)
	case c.Outputs != got.Outputs:
		return "the outputs differ"
	}
	return overbilled(c, got, fromSnapshot)
}

// overbilled describes a bill for more work than the run has, or returns "".
func overbilled(c Claim, got wire.Recomputed, fromSnapshot bool) string {
	has := got.Work + 2 // Each lease rounds its share of the work.
	// A run that was stopped inside a host call has used fuel that the recomputation may not have charged.
	if c.interrupted() && c.Receipt.End != record.Saved {
		has += got.Work/100 + record.Work(fuelSlack)/64
	}
	if before := c.Receipt.Before; before != nil && got.Trace.Stepped && !fromSnapshot {
		has -= min(has, before.Work)
	}
	if billed := c.Receipt.Usage.Work; billed > has {
		return fmt.Sprintf("the receipt bills %v ms of work, but the task has %v ms", billed, got.Work)
	}
	if u := c.Receipt.Usage; u.PaysRent() && u.Idle > got.Idle {
		return fmt.Sprintf("the receipt bills rent for %d ms, but the task waits for %d ms", u.Idle, got.Idle)
	}
	return ""
}
