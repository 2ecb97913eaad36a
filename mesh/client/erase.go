package client

import (
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// An Erasure reports the result of Erase.
type Erasure struct {
	Bytes uint64 `json:"erased_bytes"` // total over the gateways
	// Shared is the number of the job's blobs that stay because another job retains them.
	Shared uint32 `json:"shared_blobs"`
	// Pending lists the gateways and providers that have not confirmed their erasure. Each deletes its copies when the
	// job's retention ends, or when it is reached by another call of Erase.
	Pending []record.NodeID `json:"pending"`
	// Deferred lists those gateways in Pending that keep the data for a check, and delete it after the verdict.
	Deferred []record.NodeID `json:"deferred,omitempty"`
}

// Erase deletes an ended job's module, inputs and outputs on all of its gateways. For a job that was submitted with
// NoRetention, it deletes the providers' copies too. Erase is idempotent, and fails if no gateway has erased anything.
// A gateway does not erase while it audits one of the job's tasks.
func (c *Client) Erase(ctx context.Context, job record.Ref, terms record.Job) (Erasure, error) {
	c.forgetUploads()
	result, confirmed := Erasure{Pending: []record.NodeID{}}, 0
	var providers []record.NodeID
	var failed error
	for _, id := range terms.Gateways() {
		rep, err := c.eraseOn(ctx, id, job)
		if err != nil {
			result.Pending, failed = append(result.Pending, id), err
			continue
		}
		result.Bytes, result.Shared = result.Bytes+rep.Bytes, max(result.Shared, rep.Shared)
		if slices.Contains(rep.Pending, id) { // A gateway lists itself if it keeps the data until a check's verdict.
			result.Deferred = append(result.Deferred, id)
			rep.Pending = slices.DeleteFunc(rep.Pending, func(p record.NodeID) bool { return p == id })
		}
		// A provider is connected to only some gateways, so one confirmation is enough.
		if confirmed++; confirmed == 1 {
			providers = rep.Pending
		} else {
			erased := func(p record.NodeID) bool { return !slices.Contains(rep.Pending, p) }
			providers = slices.DeleteFunc(providers, erased)
		}
	}
	if confirmed == 0 {
		return result, failed
	}
	result.Pending = append(append(result.Pending, result.Deferred...), providers...)
	return result, nil
}

func (c *Client) eraseOn(ctx context.Context, gateway record.NodeID, job record.Ref) (rep wire.EraseReply, err error) {
	err = Retry(ctx, func() (err error) {
		rep, err = wire.Call(ctx, c.endpoint, gateway, wire.Erase, wire.JobQuery{Job: job})
		return err
	})
	return rep, err
}

// checkNoRetention rejects a request whose other options need its data to be kept.
func (r Request) checkNoRetention() error {
	switch {
	case !r.NoRetention:
		return nil
	case r.Audit == record.AuditAny:
		return wire.Refuse(wire.Invalid, "a job that the keepers audit must be kept for disputes; use audit self")
	case slices.ContainsFunc(r.Inputs, func(in Input) bool { return in.Public }):
		return wire.Refuse(wire.Invalid, "public inputs are shared with other tenants, so they cannot be erased")
	}
	return nil
}
