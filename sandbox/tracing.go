package sandbox

import "idlemesh/sandbox/trace"

// Names of the outputs of a traced run.
const (
	// Events holds the run's external events. A run that has none does not create it.
	Events = "events"
	// Opening holds the kernel call that Recompute.Export asks for.
	Opening = "opening"
)

// Tracing makes a run commit to its intermediate results. See package trace.
type Tracing struct {
	// Inexact says that the device may compute other bits than a CPU, even with exact kernels.
	Inexact bool `cbor:"1,keyasint,omitempty"`
	// NoCheckpoints discards the checkpoints that a module writes itself, because no checker can verify them.
	NoCheckpoints bool `cbor:"2,keyasint,omitempty"`
	// Recompute makes the run repeat an earlier one.
	Recompute *Recompute `cbor:"3,keyasint,omitempty"`
	// Parts adds responses and marks to the events, so that a checker can refute the run without reaching its end.
	Parts bool `cbor:"4,keyasint,omitempty"`
	// Commit adds a trace.Commitment between some of the calls of the module's step function. It needs Parts.
	Commit bool `cbor:"5,keyasint,omitempty"`
	// Reads adds the small device reads to the events, so that the run can be metered again without its kernels.
	Reads bool `cbor:"6,keyasint,omitempty"`
	// Digests replaces the data of each request and response by its trace.Digest. A recomputation opens each request on
	// its Host, by the name of that digest.
	Digests bool `cbor:"7,keyasint,omitempty"`
}

// A Recompute describes the earlier run that a run repeats. It leaves out that run's hash chain, so the only way to
// learn the chain is to do the work. A run that asks for an event that the earlier one lacks ends as Cancelled.
type Recompute struct {
	Events Input `cbor:"1,keyasint,omitzero"`
	// If Cut is set, the run reports its trace after Steps steps, and ends as Cancelled in the following step.
	Cut   bool   `cbor:"2,keyasint,omitempty"`
	Steps uint64 `cbor:"3,keyasint,omitempty"`

	Probe trace.Probe `cbor:"4,keyasint,omitzero"`
	// Export writes the call that Probe.Open names to the output Opening.
	Export bool `cbor:"5,keyasint,omitempty"`

	// Control perturbs the rounding of every kernel in a tolerant trace. See trace.Comparison.Excess.
	Control bool `cbor:"6,keyasint,omitempty"`
	// Exact says that the earlier run's device was sold as exact, so there is no tolerance before an inexact kernel.
	Exact bool `cbor:"7,keyasint,omitempty"`
	// Save writes a snapshot if the cut lies between two calls of the module's step function. It needs Spec.Every.
	Save bool `cbor:"8,keyasint,omitempty"`
	// FromCommitment says that Spec.Resume has passed snapshot.Opens. If it is malformed nonetheless, the run ends as
	// BadModule.
	FromCommitment bool `cbor:"9,keyasint,omitempty"`
	// EndAtCommitment ends the run at the cut instead of in the following step, if a commitment can lie there.
	EndAtCommitment bool `cbor:"10,keyasint,omitempty"`

	// ExactDevice ends the run where the trace becomes tolerant without an inexact kernel.
	ExactDevice bool `cbor:"11,keyasint,omitempty"`
	// OnlyMeter says that the device computes nothing, so the guest gets the reads in the trace. A read that is too
	// large for the trace makes the run trace.State.Constrained. The hash chain is meaningless.
	OnlyMeter bool `cbor:"12,keyasint,omitempty"`
	// ControlSeed selects the perturbations of Control.
	ControlSeed uint32 `cbor:"13,keyasint,omitempty"`
	// DeviceMemory is the most device memory, in bytes, that the run being recomputed can have had. Zero means unknown.
	// If the recomputation fails to allocate more than that, the earlier run's record cannot be true, so the
	// recomputation ends as Cancelled instead of with an error.
	DeviceMemory uint64 `cbor:"14,keyasint,omitempty"`
}

// traceLimits returns the most bytes that the run may write to the outputs Events and Opening.
func (s Spec) traceLimits() (events, opening uint64) {
	switch {
	case s.Trace == nil:
	case s.Trace.Recompute == nil:
		events = trace.Max
	case s.Trace.Recompute.Export:
		opening = trace.MaxOpening
	}
	return events, opening
}
