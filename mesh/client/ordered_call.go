package client

import (
	"bytes"
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/delivery"
	"idlemesh/mesh/internal/ordered"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// An orderedPath is the route of one attempt at a durable service's call and of its large messages: directly to the
// provider, or through the gateway.
type orderedPath struct {
	*Client
	inbox  *inbox
	direct *directCall // nil for the way through the gateway
}

// An orderedService implements ordered.Service for one job.
type orderedService struct {
	client *Client
	job    record.Ref
	inbox  *inbox
}

// Begin implements ordered.Service. A gateway that keeps no calls knows only that a provider was lost.
func (s orderedService) Begin(ctx context.Context, acceptsLoss bool) (wire.BeginReply, error) {
	q := wire.BeginRequest{Job: s.job, AcceptsLoss: acceptsLoss}
	rep, err := callJobGateway(ctx, s.client, s.job, wire.BeginCalls, q)
	if !wire.IsUnknownRPC(err) {
		return rep, err
	}
	next, isResumed, err := s.client.NextCall(ctx, s.job)
	if isResumed && !acceptsLoss {
		rep.Obstacle = "the service has lost its provider, and may have lost calls with it"
	}
	rep.Next = next
	return rep, err
}

// Keep implements ordered.Service. With a gateway that keeps no calls, only a snapshot makes them safe.
func (s orderedService) Keep(ctx context.Context, q wire.KeptCalls) (wire.KeepReply, error) {
	q.Job = s.job
	rep, err := callJobGateway(ctx, s.client, s.job, wire.KeepCalls, q)
	if !wire.IsUnknownRPC(err) {
		return rep, err
	}
	order, err := callJobGateway(ctx, s.client, s.job, wire.CallInOrder, wire.OrderedCall{Job: s.job})
	return wire.KeepReply{IsSafe: order.Saved >= q.Answered}, err
}

// Send implements ordered.Service. It uses a direct connection to the provider if there is one. Questions go to the
// gateway, which alone knows what is saved. So does a session's first call, by which the gateway learns of the session.
func (s orderedService) Send(
	ctx context.Context, a ordered.Attempt,
) (rep wire.OrderedReply, message []byte, err error) {
	c := s.client
	a.Job = s.job
	p := orderedPath{Client: c, inbox: s.inbox}
	if a.Number != 0 && !a.IsRetry {
		if call, isDirect := c.beginCall(a.Job); isDirect && a.Number == a.First {
			c.services.endCall(call, false, 0)
		} else if isDirect {
			p.direct, a.Lease = &call, call.route.Lease
			defer func(begin time.Time) {
				c.services.endCall(call, err == nil && rep.Outcome == wire.OrderAnswered, time.Since(begin))
			}(time.Now())
		}
	}
	if rep, err = p.exchange(ctx, a); err != nil || a.Number == 0 || a.IsRepeat {
		return rep, nil, err
	}
	if rep.Outcome == wire.OrderAnswered || rep.Outcome == wire.OrderRecalled {
		message, err = p.openReply(ctx, a.OrderedCall, rep.Data)
	}
	return rep, message, err
}

// exchange sends a call and verifies its reply. A large request is uploaded on a separate stream at the same time, so
// that a refusal of the call can end the upload.
func (p orderedPath) exchange(ctx context.Context, a ordered.Attempt) (wire.OrderedReply, error) {
	if a.Large == nil {
		return p.call(ctx, a.OrderedCall)
	}
	both, cancel := context.WithCancelCause(ctx)
	var uploading sync.WaitGroup
	defer uploading.Wait()
	defer cancel(nil)
	uploading.Go(func() {
		if err := p.upload(both, a); err != nil {
			cancel(err)
		}
	})
	rep, err := p.call(both, a.OrderedCall)
	if err != nil && both.Err() != nil {
		err = context.Cause(both)
	}
	return rep, err
}

// call sends a call along the path. If the job's replies are signed, it verifies the provider's signature, and keeps it
// for the report to the gateways.
func (p orderedPath) call(ctx context.Context, q wire.OrderedCall) (rep wire.OrderedReply, err error) {
	var route *wire.Route
	if p.direct == nil {
		rep, err = callJobGateway(ctx, p.Client, q.Job, wire.CallInOrder, q)
	} else {
		route = &p.direct.route
		rep, err = p.callProvider(ctx, q)
	}
	if err != nil || rep.Outcome != wire.OrderAnswered || !p.inbox.signed {
		return rep, err
	}
	if err := delivery.VerifyReply(route, q, rep); err != nil {
		return rep, err
	}
	p.inboxes.keep(p.inbox, *rep.Delivery)
	return rep, nil
}

func (p orderedPath) callProvider(ctx context.Context, q wire.OrderedCall) (rep wire.OrderedReply, err error) {
	if p.inbox.signsRequests {
		if q.Signature, err = delivery.SignCall(p.key, q); err != nil {
			return rep, err
		}
	}
	rep, err = wire.Call(ctx, p.direct.link, p.direct.route.Node, wire.ServeInOrder, q)
	rep.Saved = 0                                      // Only a gateway can say that a call is saved and may be forgotten.
	if err == nil && rep.Outcome == wire.OrderBehind { // The gateway may keep the missing calls of earlier sessions.
		err = wire.Refuse(wire.Unavailable, "call: the service lacks earlier calls")
	}
	return rep, err
}

// openTransfer opens the stream of a large message.
func (p orderedPath) openTransfer(
	ctx context.Context, q wire.MessageTransfer,
) (rep wire.TransferReply, s io.ReadWriteCloser, err error) {
	if p.direct != nil {
		return p.openDirectTransfer(ctx, q)
	}
	err = p.withJobGateway(ctx, q.Job, func(ctx context.Context, id record.NodeID) (err error) {
		rep, s, err = wire.Upgrade(ctx, p.endpoint, id, wire.RelayMessage, q)
		return err
	})
	return rep, s, err
}

// openDirectTransfer opens a stream for a large message straight to the service's provider, without the gateway.
func (p orderedPath) openDirectTransfer(
	ctx context.Context, q wire.MessageTransfer,
) (rep wire.TransferReply, s io.ReadWriteCloser, err error) {
	q.IsDirect = true
	rep, s, err = wire.Upgrade(ctx, p.direct.link, p.direct.route.Node, wire.TransferMessage, q)
	if err != nil || rep.Bypass == (record.Ref{}) {
		return rep, s, err
	}
	if s, err = blob.DialBypass(s, rep.Bypass); err != nil {
		s.Close()
		return rep, nil, wire.Refuse(wire.Unavailable, "call: the transfer has broken off: "+err.Error())
	}
	return rep, s, nil
}

// upload sends the large request of a call on a stream of its own, unless the receiver says that it does not need it.
func (p orderedPath) upload(ctx context.Context, a ordered.Attempt) error {
	_, digest, _ := trace.OpenEnvelope(a.Data)
	rep, s, err := p.openTransfer(ctx, wire.MessageTransfer{Job: a.Job, Lease: a.Lease, Number: a.Number, Digest: digest})
	if err != nil {
		return err
	}
	defer s.Close()
	if rep.Needless {
		return nil
	}
	defer wire.Interruptible(ctx, s)()
	return wire.Upload(s, bytes.NewReader(a.Large), int64(len(a.Large)))
}

// openReply returns the message in a reply's envelope, and downloads it if it is large.
func (p orderedPath) openReply(ctx context.Context, q wire.OrderedCall, envelope []byte) ([]byte, error) {
	message, digest, ok := trace.OpenEnvelope(envelope)
	if !ok {
		return nil, wire.Refuse(wire.Unverified, "call: the reply's envelope is invalid")
	}
	if !digest.IsLarge() {
		return message, nil
	}
	_, s, err := p.openTransfer(ctx,
		wire.MessageTransfer{Job: q.Job, Lease: q.Lease, Number: q.Number, Digest: digest, IsReply: true})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	defer wire.Interruptible(ctx, s)()
	message = make([]byte, digest.Len())
	got := trace.NewDigester()
	for part := range slices.Chunk(message, wire.TransferChunk) { // Each part is hashed while the next one arrives.
		if _, err := io.ReadFull(s, part); err != nil {
			return nil, wire.Refuse(wire.Unavailable, "call: the reply has broken off: "+err.Error())
		}
		got.Write(part)
	}
	if got.Digest() != digest {
		return nil, &wire.Error{Code: wire.Unverified, Text: "call: the reply differs from what the provider has signed",
			Next: "cancel the job, and submit it again"}
	}
	return message, nil
}
