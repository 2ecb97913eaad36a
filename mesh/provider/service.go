package provider

import (
	"context"
	"fmt"

	"idlemesh/mesh/provider/internal/direct"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// Requests implements sandbox.Server.
func (r *run) Requests() <-chan sandbox.Request { return r.l.requests }

// serve forwards a request to a lease's task and waits for the response.
func (s *leaseServer) serve(ctx context.Context, c wire.Caller, q wire.TaskRequest) (wire.ServiceReply, error) {
	l := s.leases.find(q.Lease)
	switch {
	case l == nil:
		return wire.ServiceReply{}, wire.Refuse(wire.NotFound, "call: this node has no such lease")
	case !isParty(c.ID, l.job, l.signed):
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
	request, answer := l.newRequest(q.Data, q.Signature)
	select {
	case l.requests <- request:
	case <-l.finish:
	case <-ctx.Done():
		return wire.ServiceReply{}, ctx.Err()
	}
	select {
	case b := <-answer.data:
		rep := wire.ServiceReply{Data: b}
		var err error
		rep.Delivery, err = s.signDelivery(answer, q.Signed)
		return rep, err
	case <-l.finish:
		return wire.ServiceReply{}, wire.Refuse(wire.NotFound, "call: the service has ended")
	case <-ctx.Done():
		return wire.ServiceReply{}, ctx.Err()
	}
}
