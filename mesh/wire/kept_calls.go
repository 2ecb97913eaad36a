package wire

import (
	"crypto/sha256"
	"time"

	"idlemesh/ledger/record"
)

// Until a snapshot holds a durable service's call, a second copy of the call must exist beside the provider's state.
// The caller has that copy while its session lasts, and then hands it to the job's gateways. They also note each
// session's beginning, so they know that calls may be missing if both the caller and the provider are lost.

// PollEvery is how often a caller with a session asks the gateway where the service's order stands.
const PollEvery = 2 * time.Second

// These limits apply to one KeptCalls. A caller with more waits for a snapshot instead.
const (
	MaxKeptCalls = 1024
	MaxKeptBytes = 2 << 20
)

// A BeginRequest asks for the number of a new session's first call.
type BeginRequest struct {
	Job record.Ref `cbor:"1,keyasint"`
	// AcceptsLoss has the service continue without the calls that it has lost, and although it cannot be saved.
	AcceptsLoss bool `cbor:"2,keyasint,omitempty"`
}

// Object implements Owned.
func (q BeginRequest) Object() record.Ref { return q.Job }

// A BeginReply answers a BeginRequest.
type BeginReply struct {
	Next uint64 `cbor:"1,keyasint"`
	// Losses counts the leases that the service has lost so far.
	Losses uint32 `cbor:"2,keyasint,omitempty"`
	// Obstacle, unless it is empty, says why no session may begin until a caller accepts the loss.
	Obstacle string `cbor:"3,keyasint,omitempty"`
}

// KeptCalls tells a gateway about a session. A caller sends it when its session ends.
type KeptCalls struct {
	Job     record.Ref `cbor:"1,keyasint"`
	Session uint64     `cbor:"2,keyasint,omitempty"`
	First   uint64     `cbor:"3,keyasint,omitempty"` // see OrderedCall
	Losses  uint32     `cbor:"4,keyasint,omitempty"` // see BeginReply
	// Answered is the number of the last call that has had its reply.
	Answered uint64 `cbor:"5,keyasint,omitempty"`
	// Calls holds the session's unsaved calls, of which the first has the number From. It is empty if they exceed the
	// limits or one is large.
	From  uint64     `cbor:"6,keyasint,omitempty"`
	Calls []KeptCall `cbor:"7,keyasint,omitempty"`
	// Event is SessionEnded in a caller's request.
	Event SessionEvent `cbor:"8,keyasint,omitempty"`
}

// Object implements Owned.
func (q KeptCalls) Object() record.Ref { return q.Job }

// A SessionEvent is the occasion of a KeptCalls.
type SessionEvent uint8

// These are the occasions of a KeptCalls.
const (
	SessionEnded  SessionEvent = iota
	SessionActive              // The service has had all the session's answered calls since the last of Losses.
	RepliesDiffer              // Call number From has had another reply when it was repeated.
	LossAccepted               // The service continues after call number Answered.
)

// A KeptCall is a call that a gateway repeats if the service loses it.
type KeptCall struct {
	Data []byte `cbor:"1,keyasint"` // see OrderedCall
	// Reply is the SHA-256 of the reply's envelope, or zero if the caller has had no reply.
	Reply [sha256.Size]byte `cbor:"2,keyasint,omitzero"`
}

// A KeepReply answers a caller's KeptCalls.
type KeepReply struct {
	// IsSafe says that a snapshot or the gateway holds all the session's answered calls. Otherwise the gateway has asked
	// for a snapshot, and the caller must ask again.
	IsSafe bool `cbor:"1,keyasint,omitempty"`
	// Unsaved, unless it is empty, says why that snapshot will not come.
	Unsaved string `cbor:"2,keyasint,omitempty"`
}

// A SaveRequest asks a provider for an early snapshot of the calls up to a number, which may be zero.
type SaveRequest struct {
	Lease record.Ref `cbor:"1,keyasint"` // see record.RunOf
	UpTo  uint64     `cbor:"2,keyasint,omitempty"`
}

// A SaveReply answers a SaveRequest.
type SaveReply struct {
	// Unsaved, unless it is empty, says why the service is not being saved.
	Unsaved string `cbor:"1,keyasint,omitempty"`
}
