package wire

import (
	"context"
	"fmt"
	"io"

	"idlemesh/ledger/record"
)

// An Accept function sends the reply of an upgrading RPC and returns the stream, which then carries another protocol.
type Accept[R any] func(R) (io.ReadWriteCloser, error)

// HandleUpgrade registers f as the handler of an RPC that takes over its stream, like an HTTP Upgrade. The handler
// either refuses with an error or calls accept once. The stream is closed when the handler returns.
func HandleUpgrade[Q, R any](m *Mux, v RPC[Q, R], f func(ctx context.Context, c Caller, q Q, accept Accept[R]) error) {
	if m.upgrades == nil {
		m.upgrades = map[string]func(io.ReadWriteCloser) handler{}
	}
	m.upgrades[v.name] = func(s io.ReadWriteCloser) handler {
		return authorize(m, v, func(ctx context.Context, c Caller, q Q, send func(any, bool) error) error {
			return f(ctx, c, q, func(r R) (io.ReadWriteCloser, error) { return s, send(r, true) })
		})
	}
}

// Upgrade invokes an RPC that was registered with HandleUpgrade. It returns the reply and the stream, which the
// caller must close. The context limits only the wait for the reply.
func Upgrade[Q, R any](
	ctx context.Context, o Opener, to record.NodeID, v RPC[Q, R], q Q,
) (r R, s io.ReadWriteCloser, err error) {
	if s, err = o.Open(ctx, to, Protocol); err != nil {
		return r, nil, streamError(ctx, v.name, err)
	}
	opened := s
	stop := context.AfterFunc(ctx, func() { interrupt(opened) })
	if err = writeRequest(s, v, q); err != nil {
		err = streamError(ctx, v.name, err)
	} else if r, _, err = readReply[R](ctx, s, v.name); err == errEndOfStream {
		err = Refuse(Internal, fmt.Sprintf("%s: no answer", v.name))
	}
	if !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		s.Close()
		return r, nil, err
	}
	return r, s, nil
}
