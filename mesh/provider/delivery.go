package provider

import (
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/delivery"
	"idlemesh/sandbox"
)

// A response is the future result of a request to a lease's task.
type response struct {
	data     chan []byte
	delivery record.Delivery // valid once data has received the response
}

// newRequest returns a request to the lease's task, and its response. If the job has record.FeatureParts, every
// response extends the lease's chain of deliveries, whether or not its caller asks for the signature.
func (l *lease) newRequest(data, signature []byte) (sandbox.Request, *response) {
	l.wasCalled.Store(true)
	r := &response{data: make(chan []byte, 1)}
	q := sandbox.Request{Body: data, Answer: r.data}
	if l.job.Value.HasDigests() { // The gateway has its own record of the exchange.
		return q, r
	}
	if l.job.Value.HasEvidence() {
		q.Signature = signature
	}
	if l.job.Value.HasParts() {
		q.Answered = func(b []byte) {
			r.delivery = record.NewDelivery(l.signed.Ref(), l.delivered, data, b)
			l.delivered = r.delivery.Head()
		}
	}
	return q, r
}

// mayRunAgain reports whether the task can start anew under the lease. A check looks for all of a lease's responses in
// its trace, and that of a new run would lack the earlier ones.
func (l *lease) mayRunAgain() bool { return !l.job.Value.HasParts() || !l.wasCalled.Load() }

// acceptRequest returns an error if a check would not take a request as the tenant's. The node would then work unpaid.
func (l *lease) acceptRequest(data, signature []byte) error {
	if !l.job.Value.HasEvidence() || l.job.Value.HasDigests() {
		return nil
	}
	l.senders.mu.Lock()
	defer l.senders.mu.Unlock()
	if l.senders.verified == nil {
		l.senders.verified = delivery.NewRequests(l.job, l.signed)
	}
	return l.senders.verified.Accept(data, signature)
}

// requestSenders holds the signatures that a lease has accepted.
type requestSenders struct {
	mu       sync.Mutex
	verified *delivery.Requests // nil before the first request, and once the lease has ended
}

// signDelivery signs a response that has arrived. It returns nil unless the caller and the job both ask for that.
func (e *env) signDelivery(r *response, wanted bool) (*record.Signed[record.Delivery], error) {
	if !wanted || r.delivery == (record.Delivery{}) {
		return nil, nil
	}
	d, err := record.Sign(e.cfg.Key, r.delivery)
	return &d, err
}
