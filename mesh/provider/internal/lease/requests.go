package lease

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/delivery"
	"idlemesh/mesh/provider/internal/direct"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// A response is the future result of a request to a lease's task.
type response struct {
	data     chan []byte
	delivery record.Delivery // valid once data has received the response
	key      crypto.Signer
}

// Data implements direct.Response.
func (r *response) Data() <-chan []byte { return r.data }

// Sign implements direct.Response. It returns nil unless the caller and the job both ask for a signature.
func (r *response) Sign(wanted bool) (*record.Signed[record.Delivery], error) {
	if !wanted || r.delivery == (record.Delivery{}) {
		return nil, nil
	}
	d, err := record.Sign(r.key, r.delivery)
	return &d, err
}

// NewRequest implements direct.Lease.
func (l *Lease) NewRequest(data, signature []byte) (sandbox.Request, direct.Response, error) {
	if err := l.acceptRequest(data, signature); err != nil {
		return sandbox.Request{}, nil, err
	}
	request, answer := l.newRequest(0, data, signature)
	return request, answer, nil
}

// Requests implements direct.Lease.
func (l *Lease) Requests() chan<- sandbox.Request { return l.requests }

// Inbox returns the channel from which the task takes its requests.
func (l *Lease) Inbox() <-chan sandbox.Request { return l.requests }

// CountWaiting implements direct.Lease.
func (l *Lease) CountWaiting(change int32) int32 { return l.waiting.Add(change) }

// WasCalled reports whether the task may have responded to a request.
func (l *Lease) WasCalled() bool { return l.wasCalled.Load() }

// newRequest returns a request to the lease's task, and its response. If the job has record.FeatureParts, every
// response extends the lease's chain of deliveries, whether or not its caller asks for the signature. Only the
// calls of a durable service have a number.
func (l *Lease) newRequest(number uint64, data, signature []byte) (sandbox.Request, *response) {
	l.wasCalled.Store(true)
	r := &response{data: make(chan []byte, 1), key: l.key}
	q := sandbox.Request{Body: data, Answer: r.data}
	if l.Job.Value.HasDigests() { // The gateway has its own record of the exchange.
		return q, r
	}
	if l.Job.Value.HasEvidence() {
		q.Signature = signature
	}
	if l.Job.Value.HasParts() {
		q.Answered = func(b []byte) {
			r.delivery = record.NewDelivery(l.Signed.Ref(), l.delivered, data, b)
			r.delivery.Call = number
			l.delivered = r.delivery.Head()
		}
	}
	return q, r
}

// MayRunAgain reports whether the task can be restarted under the same lease after a fault. It cannot once it has
// responded to a request, because a check expects all the lease's responses in the trace, and a new run's trace would
// lack them. A durable service needs a new lease, because only a new lease resumes from its snapshot.
func (l *Lease) MayRunAgain() bool {
	return !l.Job.Value.IsDurable() && (!l.Job.Value.HasParts() || !l.wasCalled.Load())
}

// acceptRequest returns an error if the task must not take a request that has no number.
func (l *Lease) acceptRequest(data, signature []byte) error {
	if l.Job.Value.IsDurable() {
		return errors.New("the service is durable, which this caller does not support; upgrade meshctl")
	}
	if !l.Job.Value.HasEvidence() || l.Job.Value.HasDigests() {
		return nil
	}
	// Verify the tenant's signature now. A later check would reject a request without one, and the work would be
	// unpaid.
	l.senders.mu.Lock()
	defer l.senders.mu.Unlock()
	if l.senders.verified == nil {
		l.senders.verified = delivery.NewRequests(l.Job, l.Signed)
	}
	return l.senders.verified.Accept(data, signature)
}

// requestSenders holds the signatures that a lease has accepted.
type requestSenders struct {
	mu       sync.Mutex
	verified *delivery.Requests // nil before the first request, and once the lease has ended
}

// serve forwards a request to a lease's task and waits for the response.
func (s *Server) serve(ctx context.Context, c wire.Caller, q wire.TaskRequest) (wire.ServiceReply, error) {
	l := s.leases.Find(q.Lease)
	switch {
	case l == nil:
		return wire.ServiceReply{}, wire.Refuse(wire.NotFound, "call: this node has no such lease")
	case !l.IsParty(c.ID):
		return wire.ServiceReply{}, wire.Refuse(wire.Denied, "call: the lease belongs to another gateway")
	case len(q.Data) > sandbox.MaxRequest:
		return wire.ServiceReply{}, wire.Refuse(wire.Invalid,
			fmt.Sprintf("call: the request has %d bytes, the limit is %d", len(q.Data), sandbox.MaxRequest))
	}
	defer l.waiting.Add(-1)
	if l.waiting.Add(1) > direct.MaxWaiting {
		return wire.ServiceReply{}, &wire.Error{
			Code: wire.Unavailable, Text: fmt.Sprintf("call: the service is busy with %d pending requests", direct.MaxWaiting),
			Next: "try again",
		}
	}
	if err := l.acceptRequest(q.Data, q.Signature); err != nil {
		return wire.ServiceReply{}, wire.Refuse(wire.Denied, "call: "+err.Error())
	}
	request, answer := l.newRequest(0, q.Data, q.Signature)
	select {
	case l.requests <- request:
	case <-l.finish:
	case <-ctx.Done():
		return wire.ServiceReply{}, ctx.Err()
	}
	var rep wire.ServiceReply
	select {
	case rep.Data = <-answer.data:
	case <-l.finish:
		select { // The service may have answered just before its exit.
		case rep.Data = <-answer.data:
		default:
			return rep, wire.Refuse(wire.NotFound, "call: the service has ended")
		}
	case <-ctx.Done():
		return rep, ctx.Err()
	}
	var err error
	rep.Delivery, err = answer.Sign(q.Signed)
	return rep, err
}
