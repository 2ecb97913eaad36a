// Package wire defines the RPC protocol between nodes. One table lists every RPC with its request and reply types and
// the roles that may call it.
//
// A peer is identified by its TLS key. RPCs that change state carry a signed record that the ledger can store;
// read-only RPCs carry no signature. Mux rejects unauthorised calls before a handler sees them. Mux, Picker and
// Keepers are safe for concurrent use.
//
// # Terms
//
//   - A check recomputes a task, on a machine that is called a checker. A lease is drawn if it is selected for one.
//   - A delivery is the provider's upload of the evidence that a check needs.
//   - A durable service is a job that answers calls, and resumes from a snapshot if it loses its provider.
//   - The hub is Hugging Face, or a mirror of it.
//   - A team is a mesh of invited members, in which nothing costs anything.
package wire

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/ledger/record"
)

// Protocol is the ALPN name for RPCs.
const Protocol = "idlemesh/1"

// An Opener opens streams to nodes; *transport.Endpoint is one.
type Opener interface {
	Open(ctx context.Context, to record.NodeID, proto string) (io.ReadWriteCloser, error)
}

// An RPC describes a remote procedure that takes a request of type Q and returns one or more replies of type R.
type RPC[Q, R any] struct {
	name    string
	allowed Role
}

type request struct {
	Verb  string          `cbor:"1,keyasint"`
	Body  cbor.RawMessage `cbor:"2,keyasint"`
	Trace string          `cbor:"3,keyasint,omitempty"` // W3C traceparent
}

type reply struct {
	Body cbor.RawMessage `cbor:"1,keyasint,omitempty"`
	Err  *Error          `cbor:"2,keyasint,omitempty"`
	End  bool            `cbor:"3,keyasint,omitempty"` // last reply to this request; the stream may be reused
}

// Call invokes the unary RPC v on a node and returns the reply.
func Call[Q, R any](ctx context.Context, o Opener, to record.NodeID, v RPC[Q, R], q Q) (R, error) {
	for r, err := range Stream(ctx, o, to, v, q) {
		return r, err
	}
	var none R
	return none, &Error{Code: Internal, Text: v.name + ": no answer"}
}

// Stream invokes the RPC v on a node and yields its replies as they arrive. Breaking out of the loop or cancelling
// ctx cancels the call on the node. Rejections are returned as an *Error, and an unreachable peer has the code
// Unavailable.
func Stream[Q, R any](ctx context.Context, o Opener, to record.NodeID, v RPC[Q, R], q Q) iter.Seq2[R, error] {
	return func(yield func(R, error) bool) {
		var none R
		s, err := o.Open(ctx, to, Protocol)
		if err != nil {
			if ctx.Err() == nil {
				err = unreachable(fmt.Sprintf("%s: %v", v.name, err))
			}
			yield(none, err)
			return
		}
		last := false
		stop := context.AfterFunc(ctx, func() { interrupt(s) })
		defer func() { releaseStream(s, stop() && last) }()
		if err := writeRequest(s, v, q); err != nil {
			yield(none, streamError(ctx, v.name, err))
			return
		}
		for !last {
			var r R
			r, last, err = readReply[R](ctx, s, v.name)
			if err == errEndOfStream || !yield(r, err) || err != nil {
				return
			}
		}
	}
}

// releaseStream returns stream s to the idle pool if the caller allows reuse and s supports it. Otherwise it closes
// s.
func releaseStream(s io.Closer, again bool) {
	if k, ok := s.(interface{ Keep() }); ok && again {
		k.Keep()
		return
	}
	s.Close()
}

// interrupt unblocks pending reads and writes on s by setting a past deadline. It avoids Close, because a QUIC stream
// must not be closed during a Write.
func interrupt(s io.Closer) {
	if d, ok := s.(interface{ SetDeadline(time.Time) error }); ok {
		d.SetDeadline(time.Unix(1, 0))
		return
	}
	s.Close()
}

func writeRequest[Q, R any](s io.Writer, v RPC[Q, R], q Q) error {
	body, err := record.Encode(q)
	if err != nil {
		return err
	}
	return frames.Write(s, []byte{version}, request{Verb: v.name, Body: body})
}

// errEndOfStream means that the stream of replies ended without another reply.
var errEndOfStream = errors.New("end of stream")

// readReply reads one reply. The "last" result reports whether it is the final reply.
func readReply[R any](ctx context.Context, s io.Reader, rpc string) (r R, last bool, err error) {
	var rep reply
	if err := frames.Read(s, &rep); err != nil {
		return r, false, streamError(ctx, rpc, err)
	}
	if rep.Err != nil {
		return r, rep.End, rep.Err
	}
	if rep.Body == nil {
		return r, rep.End, errEndOfStream
	}
	if err := record.Decode(rep.Body, &r); err != nil {
		return r, false, &Error{Code: Internal, Text: fmt.Sprintf("%s: cannot decode the reply: %v", rpc, err)}
	}
	return r, rep.End, nil
}

// streamError converts an I/O error to the context's cause if the caller cancelled, and to an Unavailable error
// otherwise.
func streamError(ctx context.Context, rpc string, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errors.New("the peer closed the stream")
	}
	return unreachable(fmt.Sprintf("%s: %v", rpc, err))
}
