package wire

import (
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/ledger/record"
)

// A Caller is who asks.
type Caller struct {
	ID    record.NodeID
	Roles Role
}

// A Mux finds the handler of a verb, after it has found that the caller may ask.
// Register everything before serving; then it is safe for concurrent use.
type Mux struct {
	// Roles returns what a peer is to this mesh.
	Roles func(record.NodeID) Role
	// Owner returns who owns an object. Nil means that nobody owns anything.
	Owner func(context.Context, record.Ref) (record.NodeID, error)

	// Asked is told when a request comes and when it has been answered. Nil means nobody.
	Asked func()
	// Self is the node itself, of whose requests Asked is not told.
	Self record.NodeID
	// Refused is told of each request that is Denied. Nil means nobody.
	Refused func(peer record.NodeID, why error)

	handlers map[string]handler
	held     atomic.Int64 // bytes of large requests in hand
}

type handler func(ctx context.Context, c Caller, body cbor.RawMessage, send func(r any, last bool) error) error

// Handle answers v with one reply.
func Handle[Q, R any](m *Mux, v Verb[Q, R], f func(context.Context, Caller, Q) (R, error)) {
	handle(m, v, func(ctx context.Context, c Caller, q Q, send func(any, bool) error) error {
		r, err := f(ctx, c, q)
		if err != nil {
			return err
		}
		return send(r, true)
	})
}

// HandleStream answers v with as many replies as f sends; one whose method Last reports
// true is the last. The context ends when the caller leaves.
func HandleStream[Q, R any](m *Mux, v Verb[Q, R], f func(ctx context.Context, c Caller, q Q, send func(R) error) error) {
	handle(m, v, func(ctx context.Context, c Caller, q Q, send func(any, bool) error) error {
		return f(ctx, c, q, func(r R) error {
			l, ok := any(r).(interface{ Last() bool })
			return send(r, ok && l.Last())
		})
	})
}

func handle[Q, R any](m *Mux, v Verb[Q, R], f func(ctx context.Context, c Caller, q Q, send func(any, bool) error) error) {
	if m.handlers == nil {
		m.handlers = map[string]handler{}
	}
	m.handlers[v.name] = func(ctx context.Context, c Caller, body cbor.RawMessage, send func(any, bool) error) error {
		var q Q
		if err := record.Decode(body, &q); err != nil {
			return &Error{Code: Invalid, Text: v.name + ": " + err.Error()}
		}
		c.Roles |= m.owns(ctx, c.ID, q)
		if !allowed(v.may, c.Roles) {
			return &Error{Code: Denied, Text: fmt.Sprintf("%s: not allowed for %s", v.name, c.ID.Short())}
		}
		return f(ctx, c, q, send)
	}
}

// Bounds of the memory that requests take together. Strangers open a thousand streams
// a connection, and a large request may take its time.
const (
	largeMessage = 64 << 10
	maxHeld      = 256 << 20
)

const (
	requestTimeout = 10 * time.Second // that a stream may take to bring a request
	// idleTimeout is how long a stream may wait for its next request. Callers give it up long
	// before, so that none is lost for it.
	idleTimeout = 2 * time.Minute
)

// Serve answers the requests of one stream, one after the other; it is a mesh.Handler.
func (m *Mux) Serve(ctx context.Context, from record.NodeID, s io.ReadWriteCloser) {
	defer s.Close()
	late := time.AfterFunc(requestTimeout, func() { hurry(s) })
	defer late.Stop()
	head := make([]byte, 1)
	for n, _ := s.Read(head); n == 1 && m.answer(ctx, from, s, head, late); {
		late.Reset(requestTimeout)
	}
}

// answer reads and answers the request that begins with head, and reports whether head is
// now the beginning of another.
func (m *Mux) answer(ctx context.Context, from record.NodeID, s io.ReadWriter, head []byte, late *time.Timer) (more bool) {
	if head[0] != version {
		writeFrame(s, nil, reply{Err: &Error{Code: Invalid, Text: fmt.Sprintf("protocol version %d: this node speaks %d", head[0], version),
			Next: "use the same release on both sides"}})
		return false
	}
	n, err := readLength(s)
	if n > largeMessage {
		defer m.held.Add(-int64(n))
		if m.held.Add(int64(n)) > maxHeld {
			writeFrame(s, nil, reply{Err: &Error{Code: Unavailable, Text: "this node has too many large requests in hand", Next: "try again"}})
			return false
		}
	}
	var req request
	if err == nil {
		err = readBody(s, n, &req)
	}
	if !late.Stop() || err != nil {
		return false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	next := make(chan int, 1)
	go func() { // a caller says nothing more until it has its answer: what comes is its leaving
		n, _ := s.Read(head)
		cancel()
		next <- n
	}()
	m.reply(ctx, from, req, s)
	late.Reset(idleTimeout)
	return <-next == 1
}

func (m *Mux) reply(ctx context.Context, from record.NodeID, req request, s io.Writer) {
	if m.Asked != nil && (from != m.Self || m.Self == record.NodeID{}) {
		m.Asked()
		defer m.Asked()
	}
	h, ok := m.handlers[req.Verb]
	if !ok {
		writeFrame(s, nil, reply{Err: &Error{Code: Invalid, Text: fmt.Sprintf("this node does not answer %.40q", req.Verb)}, End: true})
		return
	}
	over := false
	send := func(v any, last bool) error {
		b, err := record.Encode(v)
		if err == nil {
			err = writeFrame(s, nil, reply{Body: b, End: last})
		}
		over = last && err == nil
		return err
	}
	err := h(ctx, Caller{from, m.Roles(from)}, req.Body, send)
	if m.Refused != nil && Is(err, Denied) {
		m.Refused(from, err)
	}
	switch {
	case over:
	case err != nil:
		writeFrame(s, nil, reply{Err: asError(err), End: true})
	default:
		writeFrame(s, nil, reply{End: true})
	}
}

func (m *Mux) owns(ctx context.Context, from record.NodeID, q any) Role {
	o, ok := q.(Owned)
	if !ok || m.Owner == nil {
		return 0
	}
	if id, err := m.Owner(ctx, o.Object()); err != nil || id != from {
		return 0
	}
	return Owner
}
