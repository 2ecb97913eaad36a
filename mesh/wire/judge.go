package wire

import "idlemesh/ledger/record"

// A JudgeRequest asks another keeper for its verdict in the dispute about a lease.
type JudgeRequest struct {
	Lease record.Ref `cbor:"1,keyasint"`
}

// A JudgeReply holds the verdict that the keeper reached independently, and its signed approval of that verdict.
type JudgeReply struct {
	Verdict record.Verdict                 `cbor:"1,keyasint"`
	Consent record.Signed[record.Approval] `cbor:"2,keyasint"`
}
