package client

import (
	"context"
	"fmt"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/ordered"
	"idlemesh/mesh/internal/sniff"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// An OrderError says that a durable service cannot continue from the calls that it has answered. The next Call
// continues from the service's own state, but only after Client.AcceptLoss if the error has NeedsAcceptance.
type OrderError = ordered.Error

// MaxDurableMessage is the size in bytes of a durable service's largest request or reply.
const MaxDurableMessage = trace.MaxMessage

// IsDurable reports whether a module is a durable service, which it is if its entry point is serve.
func IsDurable(module []byte) bool { return sniff.ExportsServe(module) }

// chooseDurability adapts a request whose module is a durable service. The job becomes a service that needs bit-exact
// devices, so that another provider gives the same replies when calls are repeated after a failure.
func (r *Request) chooseDurability() error {
	if !IsDurable(r.Module) {
		return nil
	}
	switch {
	case r.Shards > 1 || r.Pool:
		return &wire.Error{Code: wire.Invalid, Text: "a durable service has one state, and so only one task",
			Next: "leave out --shards and --pool, or submit several jobs"}
	case len(r.Secrets) > 0:
		return &wire.Error{Code: wire.Invalid, Next: "leave out --secret, or call guest.Serve from main",
			Text: "a service with secrets is not durable, because its memory must not be saved"}
	case r.Record || r.Audit == record.AuditAny:
		return &wire.Error{Code: wire.Invalid, Next: "leave out --record and --audit any, or call guest.Serve from main",
			Text: "a service with a transcript is not durable, because each snapshot would have to hold all its calls"}
	}
	r.Service = true
	r.Exact = r.Exact || sniff.UsesDevice(r.Module)
	r.Needs.Features |= record.FeatureDurable
	return nil
}

// checkRequestSize refuses an oversized request before it gets a call number. Once it had one, a refusal would leave a
// gap in the order of calls, and end the caller's session.
func checkRequestSize(data []byte) error {
	if len(data) <= MaxDurableMessage {
		return nil
	}
	return &wire.Error{Code: wire.Invalid, Next: "send it in several calls",
		Text: fmt.Sprintf("call: the request has %d bytes, and the limit is %d GiB", len(data), MaxDurableMessage>>30)}
}

func (c *Client) callDurable(ctx context.Context, job record.Ref, in *inbox, data []byte) ([]byte, error) {
	if err := checkRequestSize(data); err != nil {
		return nil, err
	}
	return c.callerOf(job, in).Call(ctx, data)
}

// A PendingCall is a call that has been started, so that its position in the service's order of calls is fixed.
type PendingCall struct {
	wait func() ([]byte, error)
}

// Wait blocks until the call has ended, and returns what Client.Call would. It is safe for concurrent use.
func (p PendingCall) Wait() ([]byte, error) { return p.wait() }

// StartCall is like Call, but does not wait for a durable service's reply. Calls take effect in the order in which they
// were started, so one goroutine can have many in flight. If one fails, so do all that are in flight with it. The
// context covers the whole call. The client keeps data instead of a copy, so it must never change again.
//
// No call has been made if StartCall returns an error. Other services keep no order, so it waits for their reply.
func (c *Client) StartCall(ctx context.Context, job record.Ref, data []byte) (PendingCall, error) {
	in, err := c.inboxOf(ctx, job)
	if err != nil {
		return PendingCall{}, err
	}
	if !in.isDurable {
		reply, err := c.Call(ctx, job, data)
		return PendingCall{func() ([]byte, error) { return reply, err }}, nil
	}
	if err := checkRequestSize(data); err != nil {
		return PendingCall{}, err
	}
	return PendingCall{sync.OnceValues(c.callerOf(job, in).Start(ctx, data))}, nil
}

// callerOf returns the client's caller of a durable service.
func (c *Client) callerOf(job record.Ref, in *inbox) *ordered.Caller {
	t := &c.services
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.callers == nil {
		t.callers = map[record.Ref]*ordered.Caller{}
	}
	if t.callers[job] == nil {
		t.callers[job] = ordered.NewCaller(orderedService{c, job, in})
		if t.closed { // A closed caller never starts a goroutine, so nobody need wait for it.
			t.callers[job].Close()
		}
	}
	return t.callers[job]
}

// AcceptLoss lets the client's next call to a durable service proceed although the service has lost answered calls, or
// cannot be saved. Until a caller does that, each call fails with an OrderError. It does nothing for another job.
func (c *Client) AcceptLoss(ctx context.Context, job record.Ref) error {
	in, err := c.inboxOf(ctx, job)
	if err == nil && in.isDurable {
		c.callerOf(job, in).AcceptLoss()
	}
	return err
}

// EndCalls returns once the client's answered calls to a durable service no longer depend on the client, because a
// gateway or a snapshot holds them. Calls without a reply fail, and a later call begins a new session. Close does the
// same for all services, but waits only half a minute.
func (c *Client) EndCalls(ctx context.Context, job record.Ref) error {
	t := &c.services
	t.mu.Lock()
	caller := t.callers[job]
	delete(t.callers, job)
	t.mu.Unlock()
	if caller == nil {
		return nil
	}
	return caller.End(ctx)
}

// NextCall returns the number that a durable service's next call will have. It also reports whether the service has
// resumed from a snapshot after losing its provider, and has had no call since. A caller that still has later calls
// then repeats them.
func (c *Client) NextCall(ctx context.Context, job record.Ref) (number uint64, resumed bool, _ error) {
	rep, err := callJobGateway(ctx, c, job, wire.CallInOrder, wire.OrderedCall{Job: job})
	return rep.Next, rep.Resumed, err
}
