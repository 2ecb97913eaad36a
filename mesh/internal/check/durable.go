package check

import (
	"context"
	"fmt"
	"io"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/delivery"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
)

// Each lease of a durable service is checked by itself. A recomputation starts from the snapshot at which the lease
// began, repeats its calls, and must arrive at its replies, its bill and the snapshot at which it ended.

// A ServiceLease is what a gateway holds about one lease of a durable service.
type ServiceLease struct {
	Job      record.Signed[record.Job]
	Lease    record.Signed[record.Lease]
	Origin   record.Snapshot // the lease's starting snapshot; zero for the service's beginning
	Manifest record.Manifest // it must have a trace
}

// OpenLease fills in a claim and its recomputation from the snapshots at which a lease began and ended, whose blobs
// must be stored. If the lease is evidently wrong even without a recomputation, it returns the reason, and otherwise
// "".
func (r *Runner) OpenLease(
	ctx context.Context, l ServiceLease, c *Claim, task *wire.Recomputation,
) (why string, _ error) {
	// The record of the starting snapshot was written by another provider and is not trusted, so the totals are read
	// from the snapshot itself.
	began, err := r.stateIn(l.Origin.Blob)
	if err != nil {
		return "", err
	}
	const most = 1 << 60 // The sum must not overflow.
	task.Fuel = min(began.Fuel, most) + min(c.Receipt.Usage.Fuel, most) + fuelSlack
	task.Resume, task.Requests = l.Origin.Blob, l.Manifest.Requests
	task.ToCommitment = c.Receipt.End == record.Saved
	if why, err = r.unsentCall(l, began.Calls); why != "" || err != nil {
		return why, err
	}
	if why, err = r.wrongRequest(l.Manifest.Requests); why != "" || err != nil || !task.ToCommitment {
		return why, err
	}
	if l.Manifest.State == nil {
		return "the manifest has no snapshot", nil
	}
	h := newHost(r.Blobs, nil)
	defer h.Close()
	in, err := h.reader(h.RegisterForeign(l.Manifest.State.Blob))
	if err != nil {
		return "", err
	}
	ended, commitment, err := snapshot.CommitmentOf(ctx, in)
	if err != nil {
		return "", err
	}
	if commitment == (trace.Commitment{}) || ended.Calls != l.Manifest.State.Calls {
		return "the snapshot is malformed, or has other calls than the manifest says", nil
	}
	c.State = commitment
	return "", nil
}

// unsentCall verifies the requests in a lease's trace. It returns a description of the first one that the tenant has
// not signed for that position, or whose bytes the manifest does not list, or "". The lease began after the given
// number of calls.
func (r *Runner) unsentCall(l ServiceLease, calls uint64) (why string, _ error) {
	listed := map[trace.Digest]bool{}
	for _, m := range l.Manifest.Requests {
		listed[m.Digest] = true
	}
	var request []byte // awaits its signature, unless it is nil
	verify := func(signature []byte) {
		if request == nil || why != "" {
			return
		}
		calls++
		q := wire.OrderedCall{Number: calls, Data: request, Signature: signature}
		if err := delivery.VerifyCall(l.Job, l.Lease, q); err != nil {
			why = fmt.Sprintf("the bill includes call %d, but %v", calls, err)
		} else if _, large, _ := trace.OpenEnvelope(request); large.IsLarge() && !listed[large] {
			why = fmt.Sprintf("the manifest lacks the request of call %d", calls)
		}
		request = nil
	}
	err := r.eachEvent(*l.Manifest.Trace, func(e trace.Event) {
		if e.Kind == trace.Signature {
			verify(e.Data)
			return
		}
		verify(nil)
		if e.Kind == trace.Request {
			request = append([]byte{}, e.Data...)
		}
	})
	verify(nil)
	return why, err
}

// wrongRequest describes a large request whose blob differs from its digest, or returns "".
func (r *Runner) wrongRequest(list []record.Message) (why string, _ error) {
	h := newHost(r.Blobs, nil)
	defer h.Close()
	for _, m := range list {
		want, got := trace.Digest(m.Digest), trace.NewDigester()
		if m.Blob.Size == uint64(want.Len()) && len(m.Blob.Key) == 32 {
			in, err := h.reader(h.RegisterForeign(m.Blob))
			if err == nil {
				_, err = got.ReadFrom(in)
			}
			if err != nil {
				return "", err
			}
		}
		if got.Digest() != want {
			return fmt.Sprintf("the request of call %d differs from the one that was signed", m.Call), nil
		}
	}
	return "", nil
}

// TracesCalls reports whether the trace of a durable service's lease agrees with the replies that the provider has
// signed. For each call number, heads has the signed heads of the hash chain over the replies. They cover the lease's
// whole run, so some may belong to its other leases.
func (r *Runner) TracesCalls(l ServiceLease, heads map[uint64][]record.Ref) (traced bool, _ error) {
	traced = true
	last, head := l.Origin.Calls, delivery.HeadAt(l.Lease, l.Origin)
	err := r.readEvents(*l.Manifest.Trace, func(events io.Reader) error {
		for d, err := range delivery.Chain(l.Lease, l.Origin, events) {
			if err != nil || d.Step > l.Manifest.Trace.Steps {
				return err
			}
			last, head = d.Call, d.Head()
			for _, delivered := range heads[last] {
				traced = traced && delivered == head
			}
		}
		return nil
	})
	// The next lease's hash chain continues from the head in this snapshot. If that head matches the trace, replies
	// that were signed later also vouch for this lease's calls.
	if s := l.Manifest.State; s != nil {
		return traced && s.Calls == last && s.Delivered == head, err
	}
	for number := range heads {
		traced = traced && number <= last
	}
	return traced, err
}
