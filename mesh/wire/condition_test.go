package wire

import (
	"fmt"
	"testing"
)

// The errors are written out as nodes send them, so that rewording one of their phrases fails here.
func TestEachConditionKeepsItsEncoding(t *testing.T) {
	sent := map[Condition]*Error{
		0:              {Code: Funds, Text: "submit: this account would store 2 bytes on the gateway, but the quota is 1"},
		UnknownRPC:     {Code: Invalid, Text: `this node does not serve the RPC "bid"`},
		DiskFull:       {Code: Funds, Text: "submit: the gateway's disk is full, or its blob store is at its limit"},
		ShortOfCredits: {Code: Funds, Text: "only an account that has credits may submit", Next: "meshctl account show"},
		DuplicateKey:   {Code: Denied, Text: "another node with this key is running at 192.0.2.1:7400"},
		NotAGateway:    {Code: Invalid, Text: "standby abcd is not a gateway of this mesh"},
		NotJobsGateway: {Code: Unavailable, Text: "call: the job does not use this gateway"},
		NotUploaded:    {Code: Invalid, Text: "a blob is missing", Next: "upload it first"},
		JobStopped:     {Code: Internal, Text: "the job was stopped before its end"},
		AlreadyDone:    {Code: Invalid, Text: "already done: this payment was credited"},
		NoPurchase: {Code: Denied, Text: "the signer is not allowed to submit this entry: " +
			"no recorded purchase of the account covers the chargeback"},
		OwnerReclaimed: {Code: Internal, Text: "the device is its owner's again"},
		ShuttingDown:   {Code: Internal, Text: "the node is closing"},
		DeviceFailed:   {Code: Internal, Text: "the device failed: out of order"},
	}
	for want, e := range sent {
		for c := UnknownRPC; c <= DeviceFailed; c++ {
			if got := Has(fmt.Errorf("call: %w", e), c); got != (c == want) || Has(nil, c) {
				t.Errorf("Has(%q, %d) = %v", e, c, got)
			}
		}
	}
}
