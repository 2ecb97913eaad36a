// Package proven reads the ledger for a node that trusts no single keeper. Every entry that it returns has come with
// an inclusion proof under a tree head that a quorum has signed.
//
// A keeper can still leave entries out. A Reader is safe for concurrent use.
package proven

import (
	"context"
	"errors"
	"fmt"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/wire"
)

// timeout limits one read, including its attempts on other keepers.
const timeout = time.Duration(wire.MinAdvertInterval) * time.Millisecond

// A Reader queries the keepers of one mesh.
type Reader struct {
	file    record.Signed[record.Mesh]
	open    wire.Opener
	keepers *wire.Keepers
}

// NewReader returns a Reader that verifies proofs against the members that are in force at each read.
func NewReader(file record.Signed[record.Mesh], open wire.Opener, keepers *wire.Keepers) *Reader {
	return &Reader{file, open, keepers}
}

// Entries returns one keeper's answer to a query. With an error, it returns the entries that were proven before it.
func (r *Reader) Entries(ctx context.Context, q wire.QueryRequest) (entries []record.Signed[record.Entry], err error) {
	err = r.tryKeepers(ctx, func(ctx context.Context, keeper record.NodeID) error {
		entries = nil
		return r.queryProven(ctx, keeper, q, func(e record.Signed[record.Entry]) { entries = append(entries, e) })
	})
	return entries, err
}

// VerifyLogged verifies, with an inclusion proof, that a lease is in the ledger.
func (r *Reader) VerifyLogged(ctx context.Context, lease record.Signed[record.Lease]) error {
	return r.tryKeepers(ctx, func(ctx context.Context, keeper record.NodeID) error {
		found := false
		err := r.queryProven(ctx, keeper, wire.QueryRequest{Lease: lease.Ref(), Kind: record.TypeLease, Limit: 1},
			func(e record.Signed[record.Entry]) {
				found = found || e.Value.Lease != nil && e.Value.Lease.Ref() == lease.Ref()
			})
		if err == nil && !found {
			err = wire.Refuse(wire.NotFound, "no such lease")
		}
		return err
	})
}

// IsFenced reports whether the job has moved to a later epoch than the lease's. Such a lease can no longer be added to
// the ledger.
func (r *Reader) IsFenced(ctx context.Context, lease record.Signed[record.Lease]) bool {
	a, err := r.LastAdoption(ctx, lease.Value.Job)
	// The lease is looked up again, because it may have been written just before the adoption.
	return err == nil && a.Epoch > lease.Value.Epoch && wire.Is(r.VerifyLogged(ctx, lease), wire.NotFound)
}

// An Adoption is the takeover of a job by a gateway. The zero value means that the job has not been adopted.
type Adoption struct {
	By    record.NodeID
	Epoch uint32
}

// LastAdoption returns the latest takeover of a job.
func (r *Reader) LastAdoption(ctx context.Context, job record.Ref) (last Adoption, _ error) {
	entries, err := r.Entries(ctx, wire.QueryRequest{Job: job, Kind: record.TypeAdopt})
	for _, e := range entries {
		if a := e.Value.Adopt; a != nil && a.Job == job {
			last = Adoption{e.By(), a.Epoch}
		}
	}
	return last, err
}

// MayHire reports whether a gateway may lease a node for a job. The job must name the gateway, or the ledger must show
// that the gateway has adopted the job.
func (r *Reader) MayHire(ctx context.Context, gateway record.NodeID, job record.Signed[record.Job]) bool {
	if job.Value.HasGateway(gateway) {
		return true
	}
	a, err := r.LastAdoption(ctx, job.Ref())
	return err == nil && a.By == gateway
}

// tryKeepers runs the callback against one keeper after another, until one gives an answer that verifies.
func (r *Reader) tryKeepers(ctx context.Context, do func(context.Context, record.NodeID) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var unverified error
	err := r.keepers.Try(ctx, func(ctx context.Context, keeper record.NodeID) error {
		err := do(ctx, keeper)
		if wire.Is(err, wire.Unverified) {
			unverified, err = err, wire.Refuse(wire.Unavailable, err.Error())
		}
		return err
	})
	if err != nil && unverified != nil {
		return unverified
	}
	return err
}

// queryProven queries a keeper, verifies each entry's inclusion proof, and then passes the entry to the callback.
func (r *Reader) queryProven(
	ctx context.Context, keeper record.NodeID, q wire.QueryRequest, each func(record.Signed[record.Entry]),
) error {
	next := uint64(0) // indexes must increase, so that a keeper cannot repeat an entry
	for row, err := range wire.Stream(ctx, r.open, keeper, wire.Query, q) {
		if err != nil {
			return err
		}
		rep, err := wire.Call(ctx, r.open, keeper, wire.Prove, wire.ProveRequest{Index: row.Index})
		if err != nil {
			return err
		}
		var proof tree.Proof
		var proven tree.Proven
		if err = proof.UnmarshalText([]byte(rep.Proof)); err == nil {
			file := r.file
			file.Value = wire.Current(r.open, file.Value)
			proven, err = tree.Check(proof, file)
		}
		if err == nil && proven.Index < next {
			err = errors.New("duplicate entry")
		}
		if err != nil {
			return wire.Refuse(wire.Unverified, fmt.Sprintf("entry %d: %v", row.Index, err))
		}
		next = proven.Index + 1
		each(proven.Entry)
	}
	return nil
}
