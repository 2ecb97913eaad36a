package wire

import (
	"time"

	"idlemesh/ledger/record"
	"idlemesh/sandbox/trace"
)

// SealRecomputation is the context of a sealed Recomputation.
const SealRecomputation = "idlemesh/recomputation"

// A RecomputeRequest asks a provider to run a task again. The provider fetches the blobs from the caller.
type RecomputeRequest struct {
	Job     record.Signed[record.Job]   `cbor:"1,keyasint"`
	Lease   record.Signed[record.Lease] `cbor:"2,keyasint"`
	Task    []byte                      `cbor:"3,keyasint"` // sealed Recomputation
	Devices record.DeviceSet            `cbor:"4,keyasint"`
	Probe   trace.Probe                 `cbor:"5,keyasint,omitzero"`
}

// A Recomputation holds the private inputs of a run. It says nothing about the run's results, so a checker cannot
// confirm them without doing the work.
type Recomputation struct {
	Body record.Body   `cbor:"1,keyasint"`
	Time record.Millis `cbor:"2,keyasint"`
	// Trace has only its events, and its steps if it is cut.
	Trace record.Trace `cbor:"3,keyasint"`
	Fuel  uint64       `cbor:"4,keyasint"` // fuel after which the run is given up
	// Resume is a snapshot to start from. If it is zero, the task runs from its beginning.
	Resume record.Blob `cbor:"5,keyasint,omitzero"`
	// Reproduce asks the lease's own provider for a state instead of the outcome. It needs record.FeatureEvidence.
	Reproduce *Reproduction `cbor:"6,keyasint,omitempty"`

	// FromCommitment and ToCommitment say that Resume and the trace's cut lie at commitments of the run.
	FromCommitment bool `cbor:"7,keyasint,omitempty"`
	ToCommitment   bool `cbor:"8,keyasint,omitempty"`
	// Replay asks for the responses of a pool's task that has left no trace.
	Replay *Replay `cbor:"9,keyasint,omitempty"`

	// Requests holds the large requests in a durable service's trace.
	Requests []record.Message `cbor:"10,keyasint,omitempty"`
}

// A Replay asks a checker to run one task of a pool again, and to send it the messages that it received originally.
// Recomputation.Trace.Events lists the digests of those messages, and Recomputed.Outputs is the hash of the digests of
// the task's responses.
type Replay struct {
	Shard uint32 `cbor:"1,keyasint"`
}

// A Reproduction names a state to which a run has committed.
type Reproduction struct {
	Step uint64 `cbor:"1,keyasint"` // of the trace.Commitment
	// Snapshots lists earlier states of the run, oldest first. The provider may still have some of them.
	Snapshots []record.Blob `cbor:"2,keyasint,omitempty"`
}

const (
	// EvidencePeriod limits one attempt to reproduce and fetch a state.
	EvidencePeriod = 24 * time.Hour
	// EvidenceRetry is the longest pause before a gateway asks for a state again.
	EvidenceRetry = time.Minute
)

// Blobs lists the blobs that the run needs.
func (r Recomputation) Blobs() []record.Blob {
	return append(append(r.Body.Blobs(), record.MessageBlobs(r.Requests)...), r.Trace.Events, r.Resume)
}

// Recomputed is the outcome of a recomputation.
type Recomputed struct {
	Trace   trace.State  `cbor:"1,keyasint"`
	End     record.End   `cbor:"2,keyasint"`
	Exit    uint32       `cbor:"3,keyasint,omitempty"`
	Work    record.Work  `cbor:"4,keyasint"`
	Outputs record.Ref   `cbor:"5,keyasint"` // hash of all outputs and metrics
	Ran     string       `cbor:"6,keyasint"` // versions of the software that ran the task
	Answer  trace.Answer `cbor:"7,keyasint,omitzero"`
	Idle    uint64       `cbor:"9,keyasint,omitempty"` // most milliseconds that the task can have waited
	// Call is the provider's signed statement about an opened call of its own lease.
	Call *record.Signed[record.KernelCall] `cbor:"8,keyasint,omitempty"`
	// Opening is the opened call of another provider's lease, which the checker has uploaded to the caller.
	Opening record.Blob `cbor:"10,keyasint,omitzero"`
	// State is the snapshot for a Reproduction, which the caller may now fetch. It is zero if the provider's run has
	// not arrived at its own commitment.
	State record.Blob `cbor:"11,keyasint,omitzero"`
}

// A MessageRequest names a message in the trace of a lease that the caller is recomputing.
type MessageRequest struct {
	Lease  record.Ref   `cbor:"1,keyasint"`
	Digest trace.Digest `cbor:"2,keyasint"`
}

// A MessageReply holds the message for a MessageRequest.
type MessageReply struct {
	Data []byte `cbor:"1,keyasint,omitempty"`
}

// An UncheckedReply counts the results that a gateway could not check since it started.
type UncheckedReply struct {
	ByCause map[string]uint64 `cbor:"1,keyasint,omitempty"`
}

// An OpeningReply names the blob of an opening, which the keeper may now fetch from the gateway.
type OpeningReply struct {
	Opening record.Blob `cbor:"1,keyasint"`
}

// A CheckRequest asks one of a job's gateways to check all results of the job that have no verdict yet.
type CheckRequest struct {
	Order record.Signed[record.CheckOrder] `cbor:"1,keyasint"`
}

// Object implements Owned.
func (q CheckRequest) Object() record.Ref { return q.Order.Value.Job }

// CheckProgress counts the checks of a CheckRequest. Their verdicts are in the ledger.
type CheckProgress struct {
	Done  uint32 `cbor:"1,keyasint,omitempty"`
	Total uint32 `cbor:"2,keyasint,omitempty"`
}
