package billingtest

import (
	"bytes"
	"context"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/ledger/frame"
	"idlemesh/ledger/record"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// A fault is what happens in place of a message or a write.
type fault string

const (
	silence     fault = "silence"
	hangUp      fault = "hang-up"
	diskFull    fault = "the disk is full"
	overQuota   fault = "over quota"
	internal    fault = "internal error"
	invalid     fault = "invalid"
	denied      fault = "denied"
	notFound    fault = "not found"
	noMatch     fault = "no match"
	unverified  fault = "unverified"
	unavailable fault = "unavailable"
)

// rpcReply returns the fault as a reply of package wire.
func (f fault) rpcReply() map[int]any {
	codes := map[fault]wire.Code{
		diskFull: wire.Funds, overQuota: wire.Funds, internal: wire.Internal, invalid: wire.Invalid, denied: wire.Denied,
		notFound: wire.NotFound, noMatch: wire.NoMatch, unverified: wire.Unverified, unavailable: wire.Unavailable,
	}
	return map[int]any{2: wire.Refuse(codes[f], "injected: "+string(f))}
}

// blobResponse returns the fault as a response of package blob.
func (f fault) blobResponse() map[int]any {
	const refused = 5
	status, ok := map[fault]int{notFound: 2, denied: 3, diskFull: 4, overQuota: 6}[f]
	if !ok {
		status = refused
	}
	return map[int]any{1: status, 2: 0}
}

// These verbs stand for the requests of package blob.
const blobGet, blobPut = "blob-get", "blob-put"

// maxSilence is when a silent stream breaks, unless its caller has given up before.
const maxSilence = 30 * time.Second

// A faultyStream is the serving end of a stream. It can replace each request and each reply by a fault.
type faultyStream struct {
	io.ReadWriteCloser
	isBlob  bool
	faultOf func(verb string, isReply bool) fault

	verb   atomic.Value // of the last request
	unread bytes.Buffer // the rest of that request
	raw    bool         // no further requests follow
	muted  atomic.Bool
}

// intercept returns a node.Network.Intercept for a machine.
func (w *world) intercept(m *machine) func(string, transport.Handler) transport.Handler {
	return func(protocol string, next transport.Handler) transport.Handler {
		if protocol == transport.Raft || protocol == transport.Lane {
			return next
		}
		return func(ctx context.Context, from record.NodeID, inner io.ReadWriteCloser) {
			s := &faultyStream{ReadWriteCloser: inner, isBlob: protocol == transport.Blob}
			s.faultOf = func(verb string, isReply bool) fault { return w.onMessage(m, from, verb, isReply) }
			next(ctx, from, s)
			if s.muted.Load() {
				defer context.AfterFunc(ctx, func() { _ = s.SetDeadline(time.Now()) })()
				_, _ = io.Copy(io.Discard, inner) // Any error ends the silence.
				inner.Close()
			}
		}
	}
}

func codec() frame.Codec { return frame.Codec{MaxSize: 4 << 20} }

func (s *faultyStream) Read(p []byte) (int, error) {
	if s.unread.Len() == 0 && s.raw {
		return s.ReadWriteCloser.Read(p)
	}
	if s.unread.Len() == 0 {
		verb, err := s.readRequest()
		if err != nil {
			return 0, err
		}
		s.verb.Store(verb)
		s.raw = s.isBlob || takesOverStream(verb)
		if s.inject(s.faultOf(verb, false)) {
			return 0, io.EOF
		}
	}
	return s.unread.Read(p)
}

func takesOverStream(verb string) bool {
	return slices.Contains([]string{"relay", "accept-relay", "host-pool", "chunks", "gossip-stream",
		"relay-message", "transfer-message"}, verb)
}

func (s *faultyStream) readRequest() (verb string, err error) {
	r := io.TeeReader(s.ReadWriteCloser, &s.unread)
	if !s.isBlob {
		var version [1]byte
		if _, err := io.ReadFull(r, version[:]); err != nil {
			return "", err
		}
	}
	var fields map[int]cbor.RawMessage
	if err := codec().Read(r, &fields); err != nil {
		return "", err
	}
	const opPut = 2
	switch {
	case !s.isBlob:
		err = record.Decode(fields[1], &verb)
		return verb, err
	case fields[2][0] == opPut:
		return blobPut, nil
	}
	return blobGet, nil
}

func (s *faultyStream) Write(p []byte) (int, error) {
	verb, _ := s.verb.Load().(string)
	if s.muted.Load() || !takesOverStream(verb) && s.inject(s.faultOf(verb, true)) {
		return len(p), nil
	}
	return s.ReadWriteCloser.Write(p)
}

// inject reports whether there is a fault. The caller then gets nothing but that from the stream.
func (s *faultyStream) inject(f fault) bool {
	if f == "" {
		return false
	}
	s.muted.Store(true)
	_ = s.SetDeadline(time.Now().Add(maxSilence)) // The errors here only say that the caller has gone.
	switch {
	case f == silence:
		return true
	case f == hangUp:
	case s.isBlob:
		_ = codec().Write(s.ReadWriteCloser, nil, f.blobResponse())
	default:
		_ = codec().Write(s.ReadWriteCloser, nil, f.rpcReply())
	}
	s.ReadWriteCloser.Close()
	return true
}

func (s *faultyStream) Close() error {
	if s.muted.Load() {
		return nil
	}
	return s.ReadWriteCloser.Close()
}

func (s *faultyStream) SetDeadline(t time.Time) error {
	return s.ReadWriteCloser.(interface{ SetDeadline(time.Time) error }).SetDeadline(t)
}

func (s *faultyStream) RemoteAddr() net.Addr {
	if remote, ok := s.ReadWriteCloser.(interface{ RemoteAddr() net.Addr }); ok {
		return remote.RemoteAddr()
	}
	return nil
}
