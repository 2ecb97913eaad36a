package wire

import "idlemesh/ledger/record"

// An EraseReply says what one gateway has erased of a job's data.
type EraseReply struct {
	Bytes uint64 `cbor:"1,keyasint"` // deleted on this gateway
	// Shared is the number of the job's blobs that stay because another job retains them.
	Shared uint32 `cbor:"2,keyasint,omitempty"`
	// Pending lists the providers of a job without retention that have not confirmed their erasure to this gateway.
	Pending []record.NodeID `cbor:"3,keyasint,omitempty"`
}

// A ForgetRequest tells a provider to erase what it has stored for a job without retention.
type ForgetRequest struct {
	Job record.Ref `cbor:"1,keyasint"`
}

// A ForgetReply confirms a provider's erasure.
type ForgetReply struct {
	// Outputs names the outputs and snapshots that the provider made for the job, up to MaxForgotten of the newest. A
	// gateway has no other record of those that a lost attempt uploaded.
	Outputs []record.Ref `cbor:"1,keyasint,omitempty"`
}

// MaxForgotten limits the outputs in a ForgetReply, so that it fits in a frame.
const MaxForgotten = 1 << 16

// A DownloadReport names output files that their tenant has downloaded, so that they may expire.
type DownloadReport struct {
	Job   record.Ref   `cbor:"1,keyasint"`
	Files []record.Ref `cbor:"2,keyasint"`
}

// Object implements Owned.
func (q DownloadReport) Object() record.Ref { return q.Job }
