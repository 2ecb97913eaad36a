package wire

import "idlemesh/ledger/record"

// A DutiesReply lists the work of a node apart from its running tasks.
type DutiesReply struct {
	Duties []Duty `cbor:"1,keyasint,omitempty"`
	// MayOwe is the number of ended tasks for which a gateway may still ask the provider for evidence.
	MayOwe uint32 `cbor:"2,keyasint,omitempty"`
}

// A SelfTestReply says whether a provider's self-tests have ended.
type SelfTestReply struct {
	// IsPending is set until every GPU that is for sale has been tested, and a gateway knows the result.
	IsPending bool `cbor:"1,keyasint,omitempty"`
}

// A Duty is work that a node does for the mesh without a lease.
type Duty struct {
	// Kind is one of the constants below. Later releases may add others.
	Kind string `cbor:"1,keyasint" json:"kind"`
	// Job and Shard name the task that is recomputed, if there is one.
	Job   record.Ref `cbor:"2,keyasint,omitzero" json:"job,omitzero"`
	Shard uint32     `cbor:"3,keyasint,omitempty" json:"shard"`
	// Devices holds the indexes of the provider's devices that are in use. It is empty for the other roles.
	Devices []int `cbor:"4,keyasint,omitempty" json:"devices,omitempty"`
	// Started is zero if the node does not record when such a duty begins.
	Started record.Millis `cbor:"5,keyasint,omitempty" json:"started_unix_ms,omitempty"`
}

// These are the kinds of Duty.
const (
	DutyDelivery   = "delivery"    // The node recomputes its own task, for the evidence that a check needs.
	DutyCheck      = "check"       // The node recomputes or replays another provider's task.
	DutyBenchmark  = "benchmark"   // The node measures a device's speed.
	DutyCompile    = "compile"     // The node compiles a bundled module before any task needs it.
	DutySelfTest   = "self-test"   // The node tests whether a device works, or whether it is exact.
	DutyDeviceTest = "device-test" // A gateway tests a device's speed or memory.
)

// TakesSlot reports whether the duty occupies a slot of a provider's device, as a task does.
func (d Duty) TakesSlot() bool { return len(d.Devices) > 0 && d.Job != record.Ref{} }

// StateDelivering is the Offer.State that a gateway lists for a device that gets no new tasks until its node has
// uploaded the evidence for an earlier task's check.
const StateDelivering = "delivering"

// A WaitReply says why some tasks of a job have no provider.
type WaitReply struct {
	// Why is empty if no task waits, or if an auction is about to place the tasks.
	Why string `cbor:"1,keyasint,omitempty"`
}
