// Package ordered is the caller's side of a durable service. It numbers the calls, keeps those that the service has not
// saved, and repeats them when the service has resumed from a snapshot. When a session ends, a gateway takes them over.
//
// Each call takes effect once, and after those whose Call or Start had returned before. If that cannot hold, the caller
// gets an Error instead of a reply from another history. A Caller is safe for concurrent use.
//
// # Terms
//
//   - A durable service is a job that answers calls, and resumes from its last snapshot if it loses its provider.
//   - A session is a series of consecutive calls of one caller. Another caller's session replaces it.
//   - A question is a message without a call, which asks what the service has saved and which call it needs next.
//   - An envelope holds a small request or reply, or the digest of a large one.
package ordered

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// A Service sends a Caller's messages, each once. An Unavailable error makes the Caller try again.
type Service interface {
	// Begin asks for the number of a new session's first call.
	Begin(ctx context.Context, acceptsLoss bool) (wire.BeginReply, error)
	// Send sends a call or a question, and verifies the signature of its reply. It also returns the message of that reply.
	Send(context.Context, Attempt) (_ wire.OrderedReply, message []byte, _ error)
	// Keep hands the calls of a session that has ended to a gateway.
	Keep(context.Context, wire.KeptCalls) (wire.KeepReply, error)
}

// An Attempt is one sending of a call.
type Attempt struct {
	wire.OrderedCall
	// Large is the request if the envelope holds only its digest.
	Large []byte
	// IsRetry says that an earlier attempt has failed, so this one should take the safest path.
	IsRetry bool
	// IsRepeat says that the caller has had the reply, and needs only its envelope.
	IsRepeat bool
}

// An Error says that a service cannot continue from a caller's calls.
type Error struct {
	// Why names the cause.
	Why string
	// Next is the number of the call from which the service continues.
	Next uint64
	// NeedsAcceptance says that every call fails in this way until a caller accepts the loss.
	NeedsAcceptance bool
}

// Error implements error.
func (e *Error) Error() string {
	return fmt.Sprintf("call: %s; the service continues from call %d", e.Why, e.Next)
}

var errClosed = errors.New("call: the client is closed")

// A Caller calls one service.
type Caller struct {
	service  Service
	accepts  atomic.Bool // see AcceptLoss
	incoming chan *call
	ending   chan chan remainder
	life     context.Context
	stop     context.CancelFunc
	start    sync.Once
	driving  sync.WaitGroup
}

// NewCaller returns a caller, which must be closed.
func NewCaller(s Service) *Caller {
	life, stop := context.WithCancel(context.Background())
	return &Caller{service: s, incoming: make(chan *call), ending: make(chan chan remainder), life: life, stop: stop}
}

// AcceptLoss lets the next call begin a session although the service has lost calls or cannot be saved.
func (c *Caller) AcceptLoss() { c.accepts.Store(true) }

// Call sends a request of at most trace.MaxMessage bytes and returns the reply. It waits for as long as the service is
// unavailable. If ctx is cancelled first, the call may still take effect.
func (c *Caller) Call(ctx context.Context, request []byte) ([]byte, error) {
	return c.enqueue(ctx, newCall(ctx, request))()
}

// Start queues a request, and returns as soon as the call has its place in the order. The function that it returns
// waits for the reply as Call does, and may be called once. Start keeps the request instead of a copy, so the request
// must never change again.
func (c *Caller) Start(ctx context.Context, request []byte) (wait func() ([]byte, error)) {
	x := &call{ctx: ctx, done: make(chan result, 1), envelope: trace.Enclose(request)}
	if len(request) > trace.MaxInline {
		x.large = request
	}
	return c.enqueue(ctx, x)
}

// enqueue hands a call to the driver, unless the caller is closed or ctx is cancelled first.
func (c *Caller) enqueue(ctx context.Context, x *call) (wait func() ([]byte, error)) {
	c.startDriver()
	done := x.done
	select {
	case c.incoming <- x:
	case <-c.life.Done():
	case <-ctx.Done():
	}
	return func() ([]byte, error) {
		if len(done) == 0 { // A reply that came before a cancellation still counts.
			select {
			case r := <-done:
				return r.reply, r.err
			case <-c.life.Done():
				return nil, errClosed
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		r := <-done
		return r.reply, r.err
	}
}

func (c *Caller) startDriver() {
	c.start.Do(func() { c.driving.Go(func() { newDriver(c).run() }) })
}

// Close ends all calls, and forgets those that the service has not saved. End keeps them.
func (c *Caller) Close() {
	c.stop()
	c.start.Do(func() {})
	c.driving.Wait()
}
