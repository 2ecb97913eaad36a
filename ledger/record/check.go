package record

import "errors"

// A CheckMode says which of a job's tasks are recomputed.
type CheckMode uint8

// Check modes.
const (
	Unchecked   CheckMode = iota // no task, and providers record no trace
	CheckSample                  // a random sample, which the mesh's fees pay for
	CheckAll                     // every task before the job ends, which the tenant pays for
)

var checkModes = [...]string{Unchecked: "unchecked", CheckSample: "sample", CheckAll: "all"}

// String returns the mode's name.
func (m CheckMode) String() string {
	if int(m) >= len(checkModes) {
		return "unknown"
	}
	return checkModes[m]
}

// MarshalText returns the mode's name.
func (m CheckMode) MarshalText() ([]byte, error) { return []byte(m.String()), nil }

// requires returns the features that a provider needs for the mode.
func (m CheckMode) requires() Features {
	switch m {
	case Unchecked:
		return 0
	case CheckAll:
		return FeatureTraces | FeatureExact
	}
	return FeatureTraces
}

// A Trace is a provider's commitment to the intermediate results of a task. See package sandbox/trace.
type Trace struct {
	Steps uint64 `cbor:"1,keyasint,omitempty"`
	Calls uint64 `cbor:"2,keyasint,omitempty"` // kernel calls
	Chain Ref    `cbor:"3,keyasint,omitzero"`  // hash chain over samples of the results
	// Cut is set if the trace ends before the run does.
	Cut bool `cbor:"4,keyasint,omitempty"`
	// Tolerant is set if the run used a device or a kernel that is not exact.
	Tolerant bool `cbor:"5,keyasint,omitempty"`
	// Constrained is set if the node refused the module memory that was within the job's limits.
	Constrained bool `cbor:"6,keyasint,omitempty"`
	// The run's external events are in Inline if they are few, and otherwise in the blob Events.
	Inline []byte `cbor:"7,keyasint,omitempty"`
	Events Blob   `cbor:"8,keyasint,omitzero"`
}

// A Check is a gateway's signed verdict on a lease whose task was recomputed. A lease gets at most one.
type Check struct {
	Job      Ref         `cbor:"1,keyasint"`
	Lease    Ref         `cbor:"2,keyasint"`
	Provider NodeID      `cbor:"3,keyasint"` // the lease's provider
	Result   CheckResult `cbor:"4,keyasint"`
	// Checker is the provider that recomputed the task, and is paid for it. Zero means the entry's author.
	Checker NodeID `cbor:"5,keyasint,omitzero"`
	// Rerun gives the task another attempt, unless its job has ended. The result must be one that rejects the task.
	Rerun bool `cbor:"6,keyasint,omitempty"`
	// Fault is the kernel call at which the run went wrong, from 1. It is zero if bisection found none.
	Fault  uint64 `cbor:"7,keyasint,omitempty"`
	Rounds uint32 `cbor:"8,keyasint,omitempty"` // rounds of bisection
	// Call is the provider's own statement about that call. It is set if the statement has the right operands.
	Call *Signed[KernelCall] `cbor:"9,keyasint,omitempty"`
	// Recheck is set if the lease was not drawn, and is checked because of another result or of its responses. It needs
	// LevelCommerce.
	Recheck bool `cbor:"10,keyasint,omitempty"`
	// Parts is the number of requests, samples or segments that were examined, or zero if the whole task was. It needs
	// LevelBilling.
	Parts uint32 `cbor:"12,keyasint,omitempty"`
	// Order is set if the tenant has asked for the check after the task ended. It needs LevelBilling.
	Order *Signed[CheckOrder] `cbor:"20,keyasint,omitempty"`
}

// Delivered is a gateway's statement that it holds the outputs, the trace and the drawn states of a drawn lease. The
// provider then owes nothing more. A verdict that comes first takes its place. The entry needs LevelDelivery.
type Delivered struct {
	Lease Ref `cbor:"1,keyasint"`
	// Share is the part of the lease's work that the drawn parts hold, in ppm. It sets the price of their check. It is
	// zero if no parts were drawn.
	Share uint32 `cbor:"2,keyasint,omitempty"`
}

// DeliveryPeriod is how long a drawn lease may wait for its evidence and for a checker, from LevelDelivery on.
const DeliveryPeriod Millis = 30 * 86_400_000

// A CheckOrder is a tenant's request to have a job's results checked. It lets the job's gateways take a lease's price
// from the tenant's balance once more, for each result that a check accepts.
type CheckOrder struct {
	Job     Ref    `cbor:"1,keyasint"`
	Expires Millis `cbor:"2,keyasint"` // ledger time after which the order pays for no check
}

// Type implements Record.
func (CheckOrder) Type() Type { return "idlemesh/check-order" }

// A CheckResult is the outcome of a check.
type CheckResult uint8

// Results of a check. CheckSuspect, CheckFailed and CheckUnproven refund the tenant, and only CheckFailed leads to a
// fine.
const (
	CheckPassed   CheckResult = iota + 1 // the recomputed run has the same bits
	CheckClose                           // the device is not exact, and its results are within the tolerance
	CheckSuspect                         // the results differ, but an inexact device may be the cause
	CheckFailed                          // a finding: the result or the bill is wrong, or the evidence was withheld
	CheckTainted                         // the result is wrong because of the snapshot from which the lease resumed
	CheckSkipped                         // the task could not be recomputed, through no fault of its provider
	CheckUnproven                        // the provider has not supplied the evidence; only at LevelEvidence
)

var checkResults = [...]string{CheckPassed: "passed", CheckClose: "within-tolerance", CheckSuspect: "suspect",
	CheckFailed: "failed", CheckTainted: "tainted", CheckSkipped: "skipped", CheckUnproven: "unproven"}

// String returns the result's name.
func (r CheckResult) String() string {
	if r == 0 || int(r) >= len(checkResults) {
		return "unknown"
	}
	return checkResults[r]
}

// MarshalText returns the result's name.
func (r CheckResult) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// Accepts reports whether the check confirms the task's result.
func (r CheckResult) Accepts() bool { return r == CheckPassed || r == CheckClose }

// Rejects reports whether the task's result must not be used.
func (r CheckResult) Rejects() bool { return r.Refunds() || r == CheckTainted }

// Refunds reports whether the provider must return the lease's payment.
func (r CheckResult) Refunds() bool {
	return r == CheckFailed || r == CheckSuspect || r == CheckUnproven
}

// A KernelCall is a provider's statement about one kernel call of a run. Anyone who has the call's command and
// operands can test it. The hashes are salted, so they reveal nothing about the job.
type KernelCall struct {
	Lease  Ref    `cbor:"1,keyasint"`
	Index  uint64 `cbor:"2,keyasint"` // position among the run's kernel calls, from 1
	Kernel uint32 `cbor:"3,keyasint"` // number of the kernel
	Before Ref    `cbor:"4,keyasint"` // hash of the command and its operands before the call
	After  Ref    `cbor:"5,keyasint"` // hash of the command and its operands after the call
}

// Type implements Record.
func (KernelCall) Type() Type { return "idlemesh/kernel-call" }

// An Appeal is a provider's request that the keepers review a finding.
type Appeal struct {
	Lease Ref `cbor:"1,keyasint"`
}

// AppealPeriod is how long a provider has to appeal a finding.
const AppealPeriod Millis = 3 * 86_400_000

// A Ruling ends a finding. A quorum of keepers must approve it, unless it is the default after a deadline.
type Ruling struct {
	Lease   Ref     `cbor:"1,keyasint"`
	Verdict Verdict `cbor:"2,keyasint"`
}

// NewcomerParams sets the terms for providers whose bond and holdback could not cover a fine.
type NewcomerParams struct {
	// Held is the share of a payout that is held back while the provider's bond and holdback are less than FineMultiple
	// times that payout, in ppm.
	Held uint32 `cbor:"1,keyasint" json:"newcomer_holdback_ppm"`
}

// FineMultiple limits a fine to this multiple of the payout. At least one task in 50 is checked, so the expected fine
// is twice what a false result earns.
const FineMultiple = 100

// ProbationChecks is the number of checks that a provider must pass before only a sample of its tasks is checked. A
// finding starts the count again.
const ProbationChecks = 10

func defaultNewcomers() NewcomerParams { return NewcomerParams{Held: 500_000} }

// Validate returns an error if a parameter is out of range.
func (p NewcomerParams) Validate() error {
	if p.Held > 1e6 {
		return errors.New("a newcomer's holdback is limited to 1,000,000 ppm")
	}
	return nil
}
