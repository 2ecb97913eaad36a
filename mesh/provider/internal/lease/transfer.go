package lease

import (
	"context"
	"errors"
	"io"
	"net"
	"time"

	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/wire"
)

// messageWait is how long a call waits for its large request while nothing arrives. A download waits as long for the
// node to store its reply.
const messageWait = time.Minute

// minBypassed is the size in bytes from which a message between processes on one machine goes over a Unix socket
// instead of QUIC.
const minBypassed = 1 << 20

// awaitMessage waits until the lease's messages have changed.
func (l *Lease) awaitMessage(ctx context.Context, changed <-chan struct{}) error {
	limited, cancel := context.WithTimeout(ctx, messageWait)
	defer cancel()
	err := l.await(limited, changed)
	switch {
	case !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil:
		return err
	case l.Messages.IsUploading():
		return nil
	}
	return errBusy()
}

// transferMessage handles the TransferMessage RPC.
func (s *Server) transferMessage(
	ctx context.Context, c wire.Caller, q wire.MessageTransfer, accept wire.Accept[wire.TransferReply],
) error {
	from, isUDP := c.Addr.(*net.UDPAddr)
	if isUDP && from.IP.IsLoopback() && q.IsDirect && q.Digest.Len() >= minBypassed {
		open, closeSocket := context.WithCancel(ctx)
		defer closeSocket()
		accept = withBypass(open, accept)
	}
	l, err := s.findService(c, q.Lease)
	switch {
	case err != nil:
		return err
	case !q.Digest.IsLarge():
		return wire.Refuse(wire.Invalid, "call: the message's size is out of range")
	case q.IsReply:
		return s.sendReply(ctx, l, q, accept)
	}
	next, err := l.nextCall(ctx)
	if err != nil {
		return err
	}
	// Decline the upload if the call has been taken already, or is too far ahead. In the second case, the call itself
	// is told that the service is behind, and its caller then repeats the earlier calls.
	if q.Number < next || q.Number-next >= wire.MaxInFlight {
		_, err := accept(wire.TransferReply{Needless: true})
		return err
	}
	var stream io.ReadWriteCloser
	err = l.Messages.Receive(ctx, q.Number, q.Digest, q.Number == next, func() (_ io.Reader, err error) {
		stream, err = accept(wire.TransferReply{})
		return stream, err
	})
	if wire.Is(err, wire.Funds) && s.env.Blobs.Space(0) != nil { // The disk is at fault, and not the request's size.
		l.Cancel(ErrNoRoom)
		err = errGone()
	}
	if stream != nil {
		return wire.EndUpload(stream, err)
	}
	return err
}

// withBypass wraps accept so that it offers the caller a Unix socket, which takes a fraction of QUIC's CPU time. The
// socket is closed when ctx is cancelled.
func withBypass(ctx context.Context, accept wire.Accept[wire.TransferReply]) wire.Accept[wire.TransferReply] {
	return func(rep wire.TransferReply) (io.ReadWriteCloser, error) {
		if rep.Needless {
			return accept(rep)
		}
		bypass, err := blob.OpenBypass()
		if err != nil { // The QUIC stream still works, only more slowly.
			return accept(rep)
		}
		defer bypass.Close()
		rep.Bypass = bypass.Token
		stream, err := accept(rep)
		if err != nil {
			return nil, err
		}
		return bypass.Accept(ctx, stream)
	}
}

// nextCall returns the number of the call that the task needs, once it has started.
func (l *Lease) nextCall(ctx context.Context) (uint64, error) {
	for {
		l.order.mu.Lock()
		next, advanced := l.order.next, l.order.advanced
		l.order.mu.Unlock()
		if next != 0 {
			return next, nil
		}
		if err := l.await(ctx, advanced); err != nil {
			return 0, err
		}
	}
}

// sendReply streams the large reply to a call, and first waits until that reply has been stored.
func (s *Server) sendReply(
	ctx context.Context, l *Lease, q wire.MessageTransfer, accept wire.Accept[wire.TransferReply],
) error {
	b, missing := l.Messages.Reply(q.Number, q.Digest)
	for ; missing != nil; b, missing = l.Messages.Reply(q.Number, q.Digest) {
		if err := l.awaitMessage(ctx, missing); err != nil {
			return err
		}
	}
	files := taskspec.NewFiles(s.env.Blobs)
	defer files.Close()
	at, err := files.Read(b)
	if err != nil {
		return errBusy()
	}
	stream, err := accept(wire.TransferReply{})
	if err == nil {
		_, err = io.CopyBuffer(stream, io.NewSectionReader(at, 0, int64(b.Size)), make([]byte, wire.TransferChunk))
	}
	return err
}
