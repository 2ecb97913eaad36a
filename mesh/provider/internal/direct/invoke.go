package direct

import (
	"context"
	"fmt"
	"sync"

	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// MaxWaiting limits a service's unanswered requests.
const MaxWaiting = 64

// maxSlots is the number of replies that are cached per lease.
const maxSlots = 2 * MaxWaiting

// A replyCache holds the latest call of each slot, so that a repeated call does not run twice. The zero value is
// empty.
type replyCache struct {
	mu      sync.Mutex
	slots   map[[16]byte]*serviceCall
	clock   uint64 // counts lookups, to find the least recently used slot
	evicted bool   // Once a slot has been evicted, a missing slot no longer proves that a call is new.
}

// A serviceCall is one call, which several handlers may wait for.
type serviceCall struct {
	seq  uint64
	used uint64 // the cache's clock at the last lookup

	lock   chan struct{} // a mutex that can be abandoned; it guards the following fields
	answer Response      // nil until the task has taken the request
	reply  *wire.InvokeReply
}

// lookup returns the call that q refers to, and adds it if it is new. It returns nil if the call may have run and is
// no longer cached.
func (r *replyCache) lookup(q wire.InvokeRequest) *serviceCall {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.slots[q.Slot]
	switch {
	case c == nil && q.Repeat && r.evicted, c != nil && q.Seq < c.seq:
		return nil
	case c == nil && len(r.slots) >= maxSlots:
		r.evictLocked()
	case r.slots == nil:
		r.slots = map[[16]byte]*serviceCall{}
	}
	if c == nil || q.Seq > c.seq {
		c = &serviceCall{seq: q.Seq, lock: make(chan struct{}, 1)}
		r.slots[q.Slot] = c
	}
	r.clock++
	c.used = r.clock
	return c
}

func (r *replyCache) evictLocked() {
	var victim [16]byte
	oldest := r.clock + 1
	for slot, c := range r.slots {
		if c.used < oldest {
			victim, oldest = slot, c.used
		}
	}
	delete(r.slots, victim)
	r.evicted = true
}

// invoke runs a service call at most once. It serves only leases that a gateway has introduced.
func (t *pathTable) invoke(ctx context.Context, c wire.Caller, q wire.InvokeRequest) (wire.InvokeReply, error) {
	t.mu.Lock()
	paths := t.leases[q.Lease]
	t.mu.Unlock()
	switch {
	case paths == nil && q.Repeat:
		return wire.InvokeReply{Outcome: wire.CallUnknown}, nil
	case paths == nil:
		return wire.InvokeReply{Outcome: wire.CallNotRun}, nil
	case !paths.mayCall(c.ID):
		return wire.InvokeReply{}, wire.Refuse(wire.Denied, "call: the lease belongs to another tenant")
	case len(q.Data) > sandbox.MaxRequest:
		return wire.InvokeReply{}, wire.Refuse(wire.Invalid,
			fmt.Sprintf("call: the request has %d bytes, the limit is %d", len(q.Data), sandbox.MaxRequest))
	}
	call := paths.replies.lookup(q)
	if call == nil {
		return wire.InvokeReply{Outcome: wire.CallUnknown}, nil
	}
	select {
	case call.lock <- struct{}{}:
		defer func() { <-call.lock }()
	case <-ctx.Done():
		return wire.InvokeReply{}, ctx.Err()
	}
	if call.reply == nil {
		reply, err := call.run(ctx, paths.lease, q)
		if err == nil && reply.Outcome == wire.CallAnswered {
			reply.Delivery, err = call.answer.Sign(q.Signed)
		}
		if err != nil {
			return reply, err
		}
		call.reply = &reply
	}
	return *call.reply, nil
}

// run hands the request to the task, unless an earlier handler has done so, and waits for the response. If ctx is
// cancelled first, a later handler continues from the same point.
func (c *serviceCall) run(ctx context.Context, l Lease, q wire.InvokeRequest) (wire.InvokeReply, error) {
	waiting := l.CountWaiting(1)
	defer l.CountWaiting(-1)
	if c.answer == nil {
		if waiting > MaxWaiting {
			return wire.InvokeReply{Outcome: wire.CallBusy}, nil
		}
		request, answer, err := l.NewRequest(q.Data, q.Signature)
		if err != nil {
			// The caller then goes through the gateway, which signs the request anew. That also serves older clients.
			return wire.InvokeReply{Outcome: wire.CallNotRun}, nil
		}
		select {
		case l.Requests() <- request:
			c.answer = answer
		case <-l.Done():
			return wire.InvokeReply{Outcome: wire.CallNotRun}, nil
		case <-ctx.Done():
			return wire.InvokeReply{}, ctx.Err()
		}
	}
	select {
	case b := <-c.answer.Data():
		return wire.InvokeReply{Data: b}, nil
	case <-l.Done():
		if len(c.answer.Data()) > 0 { // The task responded just before it ended.
			return wire.InvokeReply{Data: <-c.answer.Data()}, nil
		}
		return wire.InvokeReply{}, wire.Refuse(wire.NotFound, "call: the service has ended")
	case <-ctx.Done():
		return wire.InvokeReply{}, ctx.Err()
	}
}
