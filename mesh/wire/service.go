package wire

import "idlemesh/ledger/record"

// A ServiceRequest is a call to a job that runs as a service. One of the job's tasks answers it.
type ServiceRequest struct {
	Job  record.Ref `cbor:"1,keyasint"`
	Data []byte     `cbor:"2,keyasint"` // at most 256 KiB
	// Signed asks for the reply's Delivery. It may be set only for a job with record.FeatureParts.
	Signed bool `cbor:"3,keyasint,omitempty"`
}

// Object implements Owned.
func (q ServiceRequest) Object() record.Ref { return q.Job }

// A TaskRequest forwards a service call to the task of a lease.
type TaskRequest struct {
	Lease  record.Ref `cbor:"1,keyasint"`
	Data   []byte     `cbor:"2,keyasint"`
	Signed bool       `cbor:"3,keyasint,omitempty"` // see ServiceRequest
	// Signature proves who has sent the request. It must be set exactly for a job with record.FeatureEvidence.
	Signature []byte `cbor:"4,keyasint,omitempty"`
}

// A ServiceReply holds the service's response.
type ServiceReply struct {
	Data     []byte                          `cbor:"1,keyasint"`
	Delivery *record.Signed[record.Delivery] `cbor:"2,keyasint,omitempty"`
}

// MaxDeliveries limits a DeliveryReport.
const MaxDeliveries = 64

// A DeliveryReport gives a gateway deliveries that a tenant has received, to compare with the traces of their leases.
type DeliveryReport struct {
	Job        record.Ref                       `cbor:"1,keyasint"`
	Deliveries []record.Signed[record.Delivery] `cbor:"2,keyasint"`
}

// Object implements Owned.
func (q DeliveryReport) Object() record.Ref { return q.Job }

// Served holds a service's call count and latency. The gateway measures the calls that it forwards, and the tenant
// reports those that took a direct or relayed path.
type Served struct {
	Calls uint64 `cbor:"1,keyasint" json:"calls"`
	P50   uint64 `cbor:"2,keyasint" json:"p50_us"` // median over the last 1,000 samples, in microseconds
	P99   uint64 `cbor:"3,keyasint" json:"p99_us"`
}

// NotTheJobsGateway is the error text with which a gateway refuses a call or a path to a service that does not name it.
// The request has not reached the service, so the caller can safely send it to another gateway.
const NotTheJobsGateway = "call: the job does not use this gateway"
