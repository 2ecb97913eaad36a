package wire

import "idlemesh/ledger/record"

// An AuditRequest asks an auditor to replay a task from its transcript. The auditor fetches the module and the
// transcript from the caller.
type AuditRequest struct {
	Job        record.Signed[record.Job]     `cbor:"1,keyasint"`
	Receipt    record.Signed[record.Receipt] `cbor:"2,keyasint"`
	Body       []byte                        `cbor:"3,keyasint"` // record.Body, sealed to the auditor
	Transcript record.Blob                   `cbor:"4,keyasint"`
}

// An AuditReply lists the checks performed, up to and including the first that failed.
type AuditReply struct {
	OK       bool      `cbor:"1,keyasint,omitempty"`
	Findings []Finding `cbor:"2,keyasint"`
}

// A Finding is the result of one audit check.
type Finding struct {
	Check  string `cbor:"1,keyasint" json:"check"`
	OK     bool   `cbor:"2,keyasint,omitempty" json:"ok"`
	Detail string `cbor:"3,keyasint" json:"detail"`
}
