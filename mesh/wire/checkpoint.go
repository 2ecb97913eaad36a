package wire

import (
	"time"

	"idlemesh/ledger/record"
)

// A Checkpoint is the latest snapshot of a task that has not succeeded. The tenant may download its blob.
type Checkpoint struct {
	Shard    uint32          `cbor:"1,keyasint"`
	Snapshot record.Snapshot `cbor:"2,keyasint"`
}

// Stopped returns the JobInfo.Err of a job that StopJob has ended. A client of an older release shows it as the reason
// for a cancellation.
func Stopped() *Error { return Refuse(Internal, stoppedText) }

// Stopped reports whether StopJob has ended the job. Its results are then those of its tasks' checkpoints.
func (i JobInfo) Stopped() bool {
	return i.Reason == record.ByTenant && i.Err != nil && Has(i.Err, JobStopped)
}

// A FinishRequest carries a tenant's signed request to cancel its job after the current steps.
type FinishRequest struct {
	Cancel record.Signed[record.Cancel] `cbor:"1,keyasint"`
	Stop   bool                         `cbor:"2,keyasint,omitempty"` // the job counts as a success; see Stopped
}

// Object implements Owned.
func (q FinishRequest) Object() record.Ref { return q.Cancel.Value.Job }

// A FinishReply says whether a run is still finishing its last step or uploading that step's snapshot.
type FinishReply struct {
	Saving bool `cbor:"1,keyasint,omitempty"`
}

// MinTransferRate is the slowest transfer of a task's data that nodes wait for, in bytes per second.
const MinTransferRate = 100 << 10

// TransferTime returns how long that many bytes take at MinTransferRate.
func TransferTime(bytes uint64) time.Duration {
	const most = 1 << 42 // prevents an overflow
	return time.Duration(min(bytes, most)/MinTransferRate) * time.Second
}

// A MetricsRequest asks for the metrics that a task's latest attempt has reported so far.
type MetricsRequest struct {
	Job   record.Ref `cbor:"1,keyasint"`
	Shard uint32     `cbor:"2,keyasint,omitempty"`
}

// Object implements Owned.
func (q MetricsRequest) Object() record.Ref { return q.Job }

// A LeaseQuery names a lease.
type LeaseQuery struct {
	Lease record.Ref `cbor:"1,keyasint"`
}

// A MetricsReply lists a run's metrics in the order of their first reports. Nothing vouches for them.
type MetricsReply struct {
	Series []Series `cbor:"1,keyasint,omitempty"`
}

// A Series is a sample of the values of one metric, which includes the latest.
type Series struct {
	Name   string  `cbor:"1,keyasint"`
	Points []Point `cbor:"2,keyasint"`
}

// A Point is one value of a metric.
type Point struct {
	_ struct{} `cbor:",toarray"`
	// Step is the progress that the module had reported. Without progress, it counts the values that the node received.
	Step  uint64
	Value float64
}

// These constants limit a MetricsReply.
const (
	MaxSeries = 64
	MaxPoints = 512 // in each series
)
