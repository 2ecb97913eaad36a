package provider

import (
	"idlemesh/ledger/record"
	"idlemesh/sandbox"
)

// A response is the future result of a request to a lease's task.
type response struct {
	data     chan []byte
	delivery record.Delivery // valid once data has received the response
}

// newRequest returns a request to the lease's task, and its response. If the job has record.FeatureParts, every response
// extends the lease's chain of deliveries, whether or not its caller asks for the signature.
func (l *lease) newRequest(data []byte) (sandbox.Request, *response) {
	r := &response{data: make(chan []byte, 1)}
	q := sandbox.Request{Body: data, Answer: r.data}
	if l.job.Value.HasParts() {
		q.Answered = func(b []byte) {
			r.delivery = record.NewDelivery(l.signed.Ref(), l.delivered, data, b)
			l.delivered = r.delivery.Head()
		}
	}
	return q, r
}

// signDelivery signs a response that has arrived. It returns nil unless the caller and the job both ask for that.
func (p *Provider) signDelivery(r *response, wanted bool) (*record.Signed[record.Delivery], error) {
	if !wanted || r.delivery == (record.Delivery{}) {
		return nil, nil
	}
	d, err := record.Sign(p.cfg.Key, r.delivery)
	return &d, err
}
