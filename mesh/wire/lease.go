package wire

import (
	"idlemesh/ledger/record"
	"idlemesh/mesh/market/workload"
)

// An AdvertRequest renews a provider's advert.
type AdvertRequest struct {
	Advert record.Signed[record.Advert] `cbor:"1,keyasint"`
}

// A Solicitation asks a provider for up to N bids on a job. The provider holds a slot for each bid.
type Solicitation struct {
	Job record.Signed[record.Job] `cbor:"1,keyasint"`
	N   uint32                    `cbor:"2,keyasint"`
	// Devices lists the sets of devices to bid on, best first. It is sent only to a provider that has advertised
	// several devices. Empty means the first device.
	Devices []record.DeviceSet `cbor:"3,keyasint,omitempty"`
	// Screens says that the gateway discards the bids if the reply's Rules reject the job. It is sent only to a provider
	// with record.FeatureRent, which came with the same release.
	Screens bool     `cbor:"4,keyasint,omitempty"`
	Size    TaskSize `cbor:"5,keyasint,omitzero"`
}

// A BidReply holds between one and N bids in response to a Solicitation.
type BidReply struct {
	Bids []record.Signed[record.Bid] `cbor:"1,keyasint"`
	// Rules are the provider's workload rules, if it has any. The gateway evaluates them, so that a bidder learns
	// nothing about a job's module unless it wins.
	Rules *workload.Rules `cbor:"2,keyasint,omitempty"`
}

// A StartRequest accepts a bid and starts the task. The body is sealed to this provider, which fetches the blobs from
// the gateway.
type StartRequest struct {
	Lease record.Signed[record.Lease] `cbor:"1,keyasint"`
	Body  []byte                      `cbor:"2,keyasint"` // sealed record.Body
	Time  record.Millis               `cbor:"3,keyasint"` // the job's ledger time, at which the guest's clock starts
	// Resume is a sealed record.Snapshot from which the task resumes. Nil starts the task from the beginning.
	Resume []byte `cbor:"4,keyasint,omitempty"`
	// Epoch is the job's epoch, and is set only for a job with standbys. It is a fencing token: a gateway takes over a
	// running lease by presenting a higher epoch than the lease's current gateway did.
	Epoch uint32 `cbor:"5,keyasint,omitempty"`
	// Awake is how much of its time limit a durable service has used in earlier runs.
	Awake record.Millis `cbor:"6,keyasint,omitempty"`
}

// A LeaseEvent is an update from a running task. The final event carries the receipt.
type LeaseEvent struct {
	Done    uint64                         `cbor:"1,keyasint,omitempty"`
	Total   uint64                         `cbor:"2,keyasint,omitempty"`
	Text    string                         `cbor:"3,keyasint,omitempty"`
	Channel Channel                        `cbor:"4,keyasint,omitempty"`
	Offset  uint64                         `cbor:"5,keyasint,omitempty"`
	Data    []byte                         `cbor:"6,keyasint,omitempty"`
	Receipt *record.Signed[record.Receipt] `cbor:"7,keyasint,omitempty"`
	// Manifest is sealed to the tenant and the gateway. The receipt contains its Ref.
	Manifest []byte `cbor:"8,keyasint,omitempty"`
	// Beat marks a heartbeat, which only shows that the node is alive.
	Beat bool `cbor:"9,keyasint,omitempty"`
	// Lost is the reason why the node abandoned the run. No further events follow.
	Lost string `cbor:"10,keyasint,omitempty"`
	// Work is the cumulative work so far, which the next voucher should pay for. Very short runs do not report it.
	// The Paid field is the sequence number of the last voucher that the provider received.
	Work record.Work `cbor:"11,keyasint,omitempty"`
	Paid uint32      `cbor:"12,keyasint,omitempty"`
	// Spent reports that the run is paused because it has used up the lease's reserve.
	Spent bool `cbor:"13,keyasint,omitempty"`
	// Saved is a sealed record.Snapshot of the task, whose blob has been uploaded to the gateway. It replaces any
	// earlier snapshot.
	Saved []byte `cbor:"14,keyasint,omitempty"`
	// Before accompanies Saved for a job with standbys. It is the part of the snapshot's work that earlier leases did,
	// which a gateway that has taken over the lease cannot know.
	Before record.Work `cbor:"15,keyasint,omitempty"`
	// Activity accompanies each heartbeat.
	Activity *Activity `cbor:"20,keyasint,omitempty"`
	// SavedWork may accompany Saved.
	SavedWork *SavedWork `cbor:"21,keyasint,omitempty"`
	// Renewal accompanies a Receipt that ends as record.Saved if the run goes on. The gateway must then write a lease
	// with this bid and the same rate, and call Start with it.
	Renewal *record.Signed[record.Bid] `cbor:"22,keyasint,omitempty"`
}

// SavedWork is the interim receipt for a run up to a snapshot. The gateway settles it if no other receipt arrives.
type SavedWork struct {
	Receipt  record.Signed[record.Receipt] `cbor:"1,keyasint"`
	Manifest []byte                        `cbor:"2,keyasint"` // sealed like LeaseEvent.Manifest
}

// An Activity tells a gateway whether a run advances, and how fast its device is. It has no part in the bill.
type Activity struct {
	Stage Stage `cbor:"1,keyasint,omitempty"`
	// Ticks changes whenever the module computes, waits of its own accord or writes.
	Ticks uint64      `cbor:"2,keyasint,omitempty"`
	Work  record.Work `cbor:"3,keyasint,omitempty"` // metered work of the kernels
	Busy  uint64      `cbor:"4,keyasint,omitempty"` // nanoseconds that the kernels took
	Fuel  uint64      `cbor:"5,keyasint,omitempty"`
	// Sharing is the highest number of tasks that the node has run at once during the lease.
	Sharing uint32 `cbor:"6,keyasint,omitempty"`
}

// A Stage is what a run is doing. The zero value covers compilation, a pause for payment and the upload of outputs.
type Stage uint8

// Stages in which a run must advance.
const (
	Staging Stage = iota + 1 // the node is downloading the inputs
	Running                  // the module is running
)

// Reasons that a provider gives, in an error or in LeaseEvent.Lost, for ending a run. Peers match on the exact text.
const (
	LostToOwner    = "the device is its owner's again"
	LostToShutdown = "the node is closing"
	LostToFault    = "the device failed"
)

// A PayRequest carries a Signed[Voucher] for each of several running leases, so that their signatures can be verified
// in a batch.
type PayRequest struct {
	Vouchers []record.Raw `cbor:"1,keyasint"`
}

// Last reports whether e is the final event, which carries the receipt.
func (e LeaseEvent) Last() bool { return e.Receipt != nil }

// A StopRequest asks a provider to stop a lease's task. If the tenant cancelled the task, the receipt follows on the
// stream of the Start RPC.
type StopRequest struct {
	Lease record.Ref `cbor:"1,keyasint"`
	// Notice is the grace period for a preempted run. The provider checkpoints the run within that time and sends at
	// most an interim receipt, and the task resumes elsewhere. Zero stops the task permanently, after its current
	// step if it has steps.
	Notice record.Millis `cbor:"2,keyasint,omitempty"`
}
