package wire

import (
	"strings"

	"idlemesh/ledger/record"
)

// A QueuePage holds some of the jobs in a team's queue.
type QueuePage struct {
	Jobs []QueuedJob `cbor:"1,keyasint"`
}

// A QueuedJob is what every member of a team may know about an open job. It has nothing from the job's body.
type QueuedJob struct {
	Job     record.Ref    `cbor:"1,keyasint"`
	Member  record.NodeID `cbor:"2,keyasint"` // the tenant's account
	Gateway record.NodeID `cbor:"3,keyasint"` // the job's supervisor
	Tier    record.Tier   `cbor:"4,keyasint"`
	Created record.Millis `cbor:"5,keyasint"`
	State   string        `cbor:"6,keyasint"` // running, waiting, asleep or ending
	Running uint32        `cbor:"7,keyasint,omitempty"`
	Waiting uint32        `cbor:"8,keyasint,omitempty"`
	// Since is when the oldest running task began, or else when a task began to wait or to sleep.
	Since record.Millis `cbor:"9,keyasint"`
	// Devices lists where the tasks run, up to MaxQueuedDevices.
	Devices []QueuedDevice `cbor:"10,keyasint,omitempty"`
	Wants   string         `cbor:"11,keyasint,omitempty"` // the model of GPU that the job asks for
	Why     string         `cbor:"12,keyasint,omitempty"` // why tasks wait
	// Ahead is the number of members whose waiting tasks go before this member's.
	Ahead uint32 `cbor:"13,keyasint,omitempty"`
}

// A QueuedDevice says how many of a job's tasks run on one model of device of a node.
type QueuedDevice struct {
	Node  record.NodeID `cbor:"1,keyasint"`
	Model string        `cbor:"2,keyasint"`
	Tasks uint32        `cbor:"3,keyasint"`
}

// MaxQueuedDevices bounds the size of a QueuedJob.
const MaxQueuedDevices = 32

// These phrases begin the note on a job that an operator has ended.
const (
	operatorCancelled = "an operator has cancelled the job: "
	operatorStopped   = "an operator has stopped the job: "
)

// CancelledByOperator returns the error of a job that a team's operator has cancelled.
func CancelledByOperator(reason string) *Error { return Refuse(Denied, operatorCancelled+reason) }

// StoppedByOperator is like Stopped for a job that a team's operator has stopped. The reason is in the field Next,
// because the text is what identifies a stop.
func StoppedByOperator(reason string) *Error {
	e := Stopped()
	e.Next = operatorStopped + reason
	return e
}

// OperatorNote says that an operator has ended the job, and why. It is empty if none has.
func (i JobInfo) OperatorNote() string {
	switch {
	case i.Stopped():
		return i.Err.Next
	case i.Reason == record.ByTenant && i.Err != nil && strings.HasPrefix(i.Err.Text, operatorCancelled):
		return i.Err.Text
	}
	return ""
}
