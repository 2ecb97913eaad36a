package wire

import (
	"fmt"
	"idlemesh/ledger/record"
)

// A JobRequest carries a tenant's signed job and its sealed body.
type JobRequest struct {
	Job  record.Signed[record.Job] `cbor:"1,keyasint"`
	Body []byte                    `cbor:"2,keyasint"` // sealed record.Body
}

// Admitted is the reply to Submit. It confirms that the job's funds are in escrow and that the gateway supervises it.
type Admitted struct {
	Job   record.Ref `cbor:"1,keyasint"`
	Entry uint64     `cbor:"2,keyasint"`
	Known bool       `cbor:"3,keyasint,omitempty"` // the job had already been admitted
}

// UploadFirst is the next step in the error with which a gateway refuses a job whose blobs it lacks.
const UploadFirst = "upload it first"

// IsNotUploaded reports whether a gateway refused a job because it lacks one of the job's blobs.
func IsNotUploaded(err error) bool { return Has(err, NotUploaded) }

// RefuseRegion returns the error for a job that names a gateway or an auditor outside its region.
func RefuseRegion(node record.NodeID, region string) error {
	return &Error{Code: Invalid, Next: "name only gateways and auditors in that region; see meshctl mesh gateway list",
		Text: fmt.Sprintf("node %s would read the job's data, but it is not in region %s", node.Short(), region)}
}

// A JobQuery names a job.
type JobQuery struct {
	Job record.Ref `cbor:"1,keyasint"`
}

// Object implements Owned.
func (q JobQuery) Object() record.Ref { return q.Job }

// A CancelRequest carries a tenant's signed request to cancel its job.
type CancelRequest struct {
	Cancel record.Signed[record.Cancel] `cbor:"1,keyasint"`
}

// Object implements Owned.
func (q CancelRequest) Object() record.Ref { return q.Cancel.Value.Job }

// A WatchRequest subscribes to a job's events. Stored events are sent first, followed by live ones.
type WatchRequest struct {
	Job record.Ref `cbor:"1,keyasint"`
	// Output asks for stdout, stderr and log lines as they appear.
	Output bool `cbor:"2,keyasint,omitempty"`
}

// Object implements Owned.
func (q WatchRequest) Object() record.Ref { return q.Job }

// A Kind is the type of a JobEvent.
type Kind uint8

// Event kinds. Progress, Said and Paused are sent only to current watchers and are not stored.
const (
	Opened    Kind = iota + 1 // the escrow is open
	Auctioned                 // an auction was held; see JobEvent.Auction
	Leased                    // a task has a provider
	Progress                  // a task reported its progress
	Said                      // a task wrote to stdout, stderr or its log
	Lost                      // a provider was lost, and the task will be rescheduled
	Settled                   // a task has its receipt and is paid
	Ended                     // the job has ended; this is the last event
	Waiting                   // no provider is free yet; JobEvent.Auction says why
	Paused                    // a task has used up its reserved funds; repeated while it stays paused
	Preempted                 // a task was preempted by a higher tier and will resume elsewhere
	// The remaining kinds occur only in jobs whose results can be checked.
	Checking // a task's result is being recomputed
	Rejected // a check has rejected a task's result, and the task will run again
)

// A JobEvent is one thing that happened to a job.
type JobEvent struct {
	Kind    Kind                           `cbor:"1,keyasint"`
	Time    record.Millis                  `cbor:"2,keyasint"` // gateway's clock
	Shard   uint32                         `cbor:"3,keyasint,omitempty"`
	Attempt uint32                         `cbor:"4,keyasint,omitempty"`
	Node    record.NodeID                  `cbor:"5,keyasint,omitzero"`
	Device  *record.Device                 `cbor:"6,keyasint,omitempty"`
	RTT     record.Millis                  `cbor:"7,keyasint,omitempty"`
	Rate    record.Amount                  `cbor:"8,keyasint,omitempty"`
	Price   record.Amount                  `cbor:"9,keyasint,omitempty"`
	Done    uint64                         `cbor:"10,keyasint,omitempty"`
	Total   uint64                         `cbor:"11,keyasint,omitempty"`
	Text    string                         `cbor:"12,keyasint,omitempty"`
	Stream  Channel                        `cbor:"13,keyasint,omitempty"`
	Offset  uint64                         `cbor:"14,keyasint,omitempty"` // offset of Data in its stream
	Data    []byte                         `cbor:"15,keyasint,omitempty"`
	Receipt *record.Signed[record.Receipt] `cbor:"16,keyasint,omitempty"`
	Entry   uint64                         `cbor:"17,keyasint,omitempty"` // index in the log
	Auction *Auction                       `cbor:"18,keyasint,omitempty"`
	Reason  record.Reason                  `cbor:"19,keyasint,omitempty"`
	Err     *Error                         `cbor:"20,keyasint,omitempty"` // why the job failed
}

// Last reports whether e is the job's final event.
func (e JobEvent) Last() bool { return e.Kind == Ended }

// An Auction summarises one round of bidding.
type Auction struct {
	Nodes  uint32        `cbor:"1,keyasint"` // number of known nodes
	Fit    uint32        `cbor:"2,keyasint"`
	Bids   uint32        `cbor:"3,keyasint"`
	Won    uint32        `cbor:"4,keyasint"`
	Took   record.Millis `cbor:"5,keyasint"`
	Others []Count       `cbor:"6,keyasint,omitempty"` // why the other nodes are ineligible
}

// A Count is the number of nodes excluded for one reason.
type Count struct {
	N   uint32 `cbor:"1,keyasint" json:"nodes"`
	Why string `cbor:"2,keyasint" json:"why"`
}

// A JobsRequest asks for the caller's jobs, the newest first.
type JobsRequest struct {
	// Prefix selects the jobs whose Ref, in text form, starts with this string. Empty selects all jobs.
	Prefix string `cbor:"1,keyasint,omitempty"`
	Limit  uint32 `cbor:"2,keyasint"` // zero means DefaultJobsLimit
	// Labels selects jobs that have all of these labels.
	Labels map[string]string `cbor:"3,keyasint,omitempty"`
}

// DefaultJobsLimit is the number of jobs listed for a JobsRequest without a limit.
const DefaultJobsLimit = 1000

// A JobInfo is a snapshot of a job's status.
type JobInfo struct {
	Job     record.Ref        `cbor:"1,keyasint"`
	Terms   record.Job        `cbor:"2,keyasint"`
	Name    string            `cbor:"3,keyasint,omitempty"`
	Labels  map[string]string `cbor:"4,keyasint,omitempty"`
	Created record.Millis     `cbor:"5,keyasint"` // ledger time
	Ended   record.Millis     `cbor:"6,keyasint,omitempty"`
	Reason  record.Reason     `cbor:"7,keyasint,omitempty"` // set once the job has ended
	Spent   record.Amount     `cbor:"8,keyasint"`           // includes recent vouchers of tasks that are still running
	Entry   uint64            `cbor:"9,keyasint"`           // log index of the entry that admitted the job
	Waiting uint32            `cbor:"10,keyasint"`
	Running uint32            `cbor:"11,keyasint"`
	Done    uint32            `cbor:"12,keyasint"`
	Failed  uint32            `cbor:"13,keyasint"`
	Err     *Error            `cbor:"14,keyasint,omitempty"` // why the job failed
	Served  *Served           `cbor:"15,keyasint,omitempty"` // call statistics, if the job is a service that was called
	Added   record.Amount     `cbor:"16,keyasint,omitempty"` // top-ups in addition to Terms.MaxTotal
}

// HasLabels reports whether the job has all of the given labels.
func (i JobInfo) HasLabels(want map[string]string) bool {
	for k, v := range want {
		if i.Labels[k] != v {
			return false
		}
	}
	return true
}

// Asleep is the state of a durable service that has freed its device until its next call.
const Asleep = "asleep"

// IsAsleep reports whether the job is a durable service in the state Asleep. Its task then counts in no other state.
func (i JobInfo) IsAsleep() bool {
	return i.Ended == 0 && i.Terms.IsDurable() && i.Waiting+i.Running+i.Done+i.Failed == 0
}

// Cancelled returns the number of an ended job's tasks that were cancelled, before or while they ran.
func (i JobInfo) Cancelled() uint32 {
	if i.Ended == 0 {
		return 0
	}
	return i.Terms.Shards - min(i.Terms.Shards, i.Waiting+i.Running+i.Done+i.Failed)
}

// A TaskInfo is a snapshot of a task's status.
type TaskInfo struct {
	Shard   uint32                         `cbor:"1,keyasint"`
	Attempt uint32                         `cbor:"2,keyasint"`
	State   string                         `cbor:"3,keyasint"` // waiting, running, paused, asleep, done, failed, cancelled
	Node    record.NodeID                  `cbor:"4,keyasint,omitzero"`
	Device  *record.Device                 `cbor:"5,keyasint,omitempty"`
	Rate    record.Amount                  `cbor:"6,keyasint,omitempty"`
	Price   record.Amount                  `cbor:"7,keyasint,omitempty"` // total cost of the attempts that have ended
	Done    uint64                         `cbor:"8,keyasint,omitempty"`
	Total   uint64                         `cbor:"9,keyasint,omitempty"`
	Text    string                         `cbor:"10,keyasint,omitempty"`
	Receipt *record.Signed[record.Receipt] `cbor:"11,keyasint,omitempty"`
	Entry   uint64                         `cbor:"12,keyasint,omitempty"` // log index of the settlement
	Lease   record.Ref                     `cbor:"13,keyasint,omitzero"`
	// Audit is the result of the replay, if the task was selected for audit.
	Audit string `cbor:"14,keyasint,omitempty"`
	// Preempted is how many times the task was preempted by a higher tier.
	Preempted uint32 `cbor:"15,keyasint,omitempty"`
}

// A QuoteRequest asks which providers and prices a job with these terms would get, without submitting it.
type QuoteRequest struct {
	Terms record.Job `cbor:"1,keyasint"`
	// Nearby is the field of the job's body.
	Nearby *record.Nearby `cbor:"2,keyasint,omitempty"`
}

// A QuoteReply says how many nodes are eligible and gives the range of prices. Low is expected, and High is the
// most that the known nodes can be paid. An older gateway expects High too, and sends zeros if no node is free.
type QuoteReply struct {
	Auction Auction       `cbor:"1,keyasint"`
	Low     record.Amount `cbor:"2,keyasint"` // rate per hour of reference-GPU work
	High    record.Amount `cbor:"3,keyasint"`
	// Err explains why no node is eligible and suggests the smallest change that would help.
	Err *Error `cbor:"4,keyasint,omitempty"`
}

// A NodeOffer is one node's price and eligibility for the terms of a QuoteRequest.
type NodeOffer struct {
	Node   record.NodeID `cbor:"1,keyasint" json:"node"`
	Device record.Device `cbor:"2,keyasint" json:"device"`
	Rate   record.Amount `cbor:"3,keyasint" json:"ask_ucr_per_gpu_hour"`
	// Time is how long this node needs for work that takes one minute on the reference GPU.
	Time record.Millis `cbor:"4,keyasint" json:"ms_per_gpu_minute"`
	Why  []string      `cbor:"5,keyasint,omitempty" json:"why_not,omitempty"` // why the node cannot start a task now
	// Devices lists the indexes of the devices that a task would get, if the node has several.
	Devices []int `cbor:"6,keyasint,omitempty" json:"devices,omitempty"`
}

// A NodesRequest asks for the providers that a gateway knows.
type NodesRequest struct{}

// A NodeInfo is a provider as a gateway sees it.
type NodeInfo struct {
	ID    record.NodeID `cbor:"1,keyasint" json:"node"`
	Offer Offer         `cbor:"2,keyasint" json:"offer"`
	RTT   record.Millis `cbor:"3,keyasint" json:"rtt_ms"` // -1 if unknown
	Q     uint32        `cbor:"4,keyasint" json:"reliability_ppm"`
	Seen  record.Millis `cbor:"5,keyasint" json:"seen_ms"`
	// Key is the node's public key, and ID is its hash. Tenants use the key to encrypt secrets for this node.
	Key record.PublicKey `cbor:"6,keyasint" json:"-"`
	// More holds the offers of the node's other devices.
	More []Offer `cbor:"7,keyasint,omitempty" json:"more_devices,omitempty"`
}

// A Channel identifies one of a task's output streams.
type Channel uint8

// Output streams of a task.
const (
	Stdout Channel = iota + 1
	Stderr
	Log
)
