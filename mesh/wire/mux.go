package wire

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/ledger/frame"
	"idlemesh/ledger/record"
)

// A Caller identifies the authenticated peer that sent a request.
type Caller struct {
	ID    record.NodeID
	Roles Role
	Addr  net.Addr // source of the request's connection; nil if unknown
}

// A Mux authorises requests and dispatches them to the handler of their RPC. It is safe for concurrent use once all
// handlers are registered.
type Mux struct {
	// Roles returns the roles that a peer has in this mesh.
	Roles func(record.NodeID) Role
	// Owner returns the owner of an object, such as a job. If it is nil, no caller gets the Owner role.
	Owner func(context.Context, record.Ref) (record.NodeID, error)
	// CheckMember fails with Denied for a caller who is no member of a team. Nil means that the mesh is open to all.
	CheckMember func(context.Context, Caller) error

	// Asked, if not nil, is called when a request arrives and again when it has been answered.
	Asked func()
	// Self is this node's ID. Requests from this node do not trigger the Asked callback.
	Self record.NodeID
	// Refused, if not nil, is called for each request that fails with Denied.
	Refused func(peer record.NodeID, why error)

	handlers   map[string]handler
	upgrades   map[string]func(io.ReadWriteCloser) handler // handlers that take over their stream
	largeBytes atomic.Int64                                // total size of the large requests in progress
}

type handler func(ctx context.Context, c Caller, body cbor.RawMessage, send func(r any, last bool) error) error

// Handle registers f as the handler of the unary RPC v.
func Handle[Q, R any](m *Mux, v RPC[Q, R], f func(context.Context, Caller, Q) (R, error)) {
	handle(m, v, func(ctx context.Context, c Caller, q Q, send func(any, bool) error) error {
		r, err := f(ctx, c, q)
		if err != nil {
			return err
		}
		return send(r, true)
	})
}

// HandleStream registers f as the handler of the streaming RPC v. A reply whose Last method returns true ends the
// stream. The handler's context is cancelled when the caller disconnects.
func HandleStream[Q, R any](m *Mux, v RPC[Q, R], f func(ctx context.Context, c Caller, q Q, send func(R) error) error) {
	handle(m, v, func(ctx context.Context, c Caller, q Q, send func(any, bool) error) error {
		return f(ctx, c, q, func(r R) error {
			l, ok := any(r).(interface{ Last() bool })
			return send(r, ok && l.Last())
		})
	})
}

func handle[Q, R any](
	m *Mux, v RPC[Q, R], f func(ctx context.Context, c Caller, q Q, send func(any, bool) error) error,
) {
	if m.handlers == nil {
		m.handlers = map[string]handler{}
	}
	m.handlers[v.name] = authorize(m, v, f)
}

// authorize returns a handler that decodes the request and calls f if the caller has a role that v allows.
func authorize[Q, R any](
	m *Mux, v RPC[Q, R], f func(ctx context.Context, c Caller, q Q, send func(any, bool) error) error,
) handler {
	return func(ctx context.Context, c Caller, body cbor.RawMessage, send func(any, bool) error) error {
		var q Q
		if err := record.Decode(body, &q); err != nil {
			return &Error{Code: Invalid, Text: v.name + ": " + err.Error()}
		}
		owner, err := m.owns(ctx, c.ID, q)
		if c.Roles |= owner; !allowed(v.allowed, c.Roles) {
			if err != nil {
				return err
			}
			return &Error{Code: Denied, Text: fmt.Sprintf("%s: permission denied for %s", v.name, c.ID.Short())}
		}
		if m.CheckMember != nil && v.allowed&(Anyone|Outsider) == Anyone {
			if err := m.CheckMember(ctx, c); err != nil && !onlyJoins(q) {
				return err
			}
		}
		return f(ctx, c, q, send)
	}
}

// onlyJoins reports whether a request does nothing but use invitations, which are their own credentials.
func onlyJoins(q any) bool {
	request, _ := q.(AppendRequest)
	for _, raw := range request.Entries {
		if e, err := record.Open[record.Entry](raw); err != nil || e.Value.Kind != record.TypeJoin {
			return false
		}
	}
	return len(request.Entries) > 0
}

// These constants limit the total memory used by requests. Without them, an untrusted peer could exhaust memory by
// slowly sending large requests on a thousand streams.
const (
	largeMessage  = 64 << 10
	maxLargeBytes = 256 << 20
)

const (
	requestTimeout = 10 * time.Second // time limit for receiving a request
	// idleTimeout is how long the server waits for the next request on a stream. Clients stop reusing an idle stream
	// much sooner, so they never send a request just as the server closes the stream.
	idleTimeout = 2 * time.Minute
)

// Serve is a transport.Handler that answers the requests on one stream sequentially.
func (m *Mux) Serve(ctx context.Context, from record.NodeID, s io.ReadWriteCloser) {
	defer s.Close()
	timeout := time.AfterFunc(requestTimeout, func() { interrupt(s) })
	defer timeout.Stop()
	head := make([]byte, 1)
	for n, _ := s.Read(head); n == 1 && m.serveRequest(ctx, from, s, head, timeout); {
		timeout.Reset(requestTimeout)
	}
}

// serveRequest reads and answers one request, whose first byte is already in the head buffer. It reports whether
// another request follows, in which case the buffer holds that request's first byte.
func (m *Mux) serveRequest(
	ctx context.Context, from record.NodeID, s io.ReadWriteCloser, head []byte, timeout *time.Timer,
) (more bool) {
	if head[0] != version {
		frames.Write(s, nil,
			reply{Err: &Error{Code: Invalid,
				Text: fmt.Sprintf("unsupported protocol version %d; this node supports version %d", head[0], version),
				Next: "use the same release on both sides"}})
		return false
	}
	n, err := frames.ReadLength(s)
	if n > largeMessage {
		defer m.largeBytes.Add(-int64(n))
		if m.largeBytes.Add(int64(n)) > maxLargeBytes {
			frames.Write(s, nil, reply{
				Err: &Error{
					Code: Unavailable, Text: "this node is handling too many large requests", Next: "try again",
				},
			})
			return false
		}
	}
	var req request
	if err == nil {
		err = frame.ReadBody(s, n, &req)
	}
	if !timeout.Stop() || err != nil {
		return false
	}
	if upgrade := m.upgrades[req.Verb]; upgrade != nil {
		m.reply(ctx, from, req, upgrade(s), s)
		return false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	next := make(chan int, 1)
	// The client sends nothing while it waits for the reply. If Read returns during that time, the client has
	// disconnected.
	go func() {
		n, _ := s.Read(head)
		cancel()
		next <- n
	}()
	m.reply(ctx, from, req, m.handlers[req.Verb], s)
	timeout.Reset(idleTimeout)
	return <-next == 1
}

func (m *Mux) reply(ctx context.Context, from record.NodeID, req request, h handler, s io.Writer) {
	if m.Asked != nil && (from != m.Self || m.Self == record.NodeID{}) {
		m.Asked()
		defer m.Asked()
	}
	if h == nil {
		frames.Write(s, nil, reply{
			Err: &Error{Code: Invalid, Text: fmt.Sprintf(unknownRPC+"serve the RPC %.40q", req.Verb)},
			End: true,
		})
		return
	}
	over := false
	send := func(v any, last bool) error {
		b, err := record.Encode(v)
		if err == nil {
			err = frames.Write(s, nil, reply{Body: b, End: last})
		}
		over = last && err == nil
		return err
	}
	c := Caller{ID: from, Roles: m.Roles(from)}
	if remote, ok := s.(interface{ RemoteAddr() net.Addr }); ok {
		c.Addr = remote.RemoteAddr()
	}
	err := h(ctx, c, req.Body, send)
	if m.Refused != nil && Is(err, Denied) {
		m.Refused(from, err)
	}
	switch {
	case over:
	case err != nil:
		frames.Write(s, nil, reply{Err: asError(err), End: true})
	default:
		frames.Write(s, nil, reply{End: true})
	}
}

// owns returns the Owner role if the caller owns the object that q names. It returns an error only if the owner could
// not be checked, so that a temporary failure is not reported as a denial.
func (m *Mux) owns(ctx context.Context, from record.NodeID, q any) (Role, error) {
	o, ok := q.(Owned)
	if !ok || m.Owner == nil {
		return 0, nil
	}
	switch id, err := m.Owner(ctx, o.Object()); {
	case Is(err, Unavailable):
		return 0, err
	case err != nil || id != from:
		return 0, nil
	}
	return Owner, nil
}
