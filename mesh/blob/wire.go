package blob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"idlemesh/ledger/frame"
	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/lanes"
)

// Each stream carries one request. A frame is a four-byte length followed by canonical CBOR. Leaf hashes and blob
// data follow unframed, since both sides know their length.
//
//	get:  request → response{size}, leaves, data
//	get all:  request → the same for each offer in turn
//	put:  request → response{one reply per offer} → leaves and data of each wanted blob → response
//
// The other operations negotiate a faster transport. If the peer refuses, the client falls back to a plain stream.
const (
	version  = 1
	maxFrame = 256 << 10
	maxOffer = 4096 // blobs per request
)

const (
	opGet = 1
	opPut = 2
	// opStripe makes this stream the first lane of a striped transfer. The offer's Ref is a token that identifies the
	// transfer.
	opStripe   = 3
	opLane     = 4 // opLane adds this stream as a lane to the striped transfer that the token identifies.
	opSocket   = 5 // opSocket moves the transfer to the Unix socket that the token identifies.
	opStoreDir = 6 // opStoreDir asks for the path of the store's directory, which is returned in response.Text.
	opChunks   = 7 // opChunks starts a chunk session; see chunkRequest.
	opGetAll   = 8 // opGetAll is a get of several blobs.
)

type request struct {
	Version uint8   `cbor:"1,keyasint"`
	Op      uint8   `cbor:"2,keyasint"`
	Offers  []offer `cbor:"3,keyasint"` // a get has exactly one
}

type offer struct {
	Ref  record.Ref `cbor:"1,keyasint"`
	Size int64      `cbor:"2,keyasint"` // in a get, -1 if unknown
	From int64      `cbor:"3,keyasint"` // in a get, the first group to send
}

type response struct {
	Status status       `cbor:"1,keyasint"`
	Size   int64        `cbor:"2,keyasint"`           // blob size, in response to a get
	Fates  []offerReply `cbor:"3,keyasint,omitempty"` // one reply per offer, in response to a put
	Text   string       `cbor:"4,keyasint,omitempty"`
}

// An offerReply tells the sender whether the receiver wants an offered blob.
type offerReply struct {
	Status status `cbor:"1,keyasint"`
	From   int64  `cbor:"2,keyasint"` // first group to send, if the blob is wanted
}

type status uint8

const (
	statusOK      status = iota // success; for an offer, the receiver already has the blob
	statusWanted                // the receiver wants the blob
	statusMissing               // the peer does not have the blob
	statusDenied
	statusFull
	statusRefused // response.Text gives the reason
	statusOverQuota
)

// err converts the status to the matching sentinel error, or nil.
func (s status) err(text string) error {
	switch s {
	case statusOK, statusWanted:
		return nil
	case statusMissing:
		return ErrMissing
	case statusDenied:
		return ErrDenied
	case statusFull:
		return fmt.Errorf("%w: the peer's disk is full, or its blob store is at its limit or fails", ErrFull)
	case statusOverQuota:
		return ErrQuota
	}
	return fmt.Errorf("the peer rejected the request: %q", text)
}

// statusOf converts an error to the status sent to the peer.
func statusOf(err error) status {
	switch {
	case err == nil:
		return statusOK
	case errors.Is(err, ErrMissing):
		return statusMissing
	case errors.Is(err, ErrFull), isNoSpace(err):
		return statusFull
	}
	return statusRefused
}

var frames = frame.Codec{MaxSize: maxFrame}

func readRequest(r io.Reader) (request, error) {
	var q request
	if err := frames.Read(r, &q); err != nil {
		return q, err
	}
	switch {
	case q.Version != version:
		return q, fmt.Errorf("unsupported blob protocol version %d; this node supports version %d", q.Version, version)
	case q.Op < opGet || q.Op > opGetAll:
		return q, fmt.Errorf("unknown request type %d", q.Op)
	case len(q.Offers) == 0, q.Op != opPut && q.Op != opGetAll && len(q.Offers) > 1, len(q.Offers) > maxOffer:
		return q, fmt.Errorf("request has %d blobs, the limit is %d", len(q.Offers), maxOffer)
	}
	for _, o := range q.Offers {
		if o.Size < 0 && q.Op == opPut || o.From < 0 || o.From > groupsOf(o.Size) && o.Size >= 0 {
			return q, fmt.Errorf("invalid request: a blob of %d bytes cannot start at chunk group %d", o.Size, o.From)
		}
	}
	return q, nil
}

// A timeoutConn wraps a stream and aborts it when it makes no progress for the stall timeout, or when its context is
// cancelled.
type timeoutConn struct {
	io.ReadWriteCloser
	stall  time.Duration
	timer  *time.Timer
	stop   func() bool
	broken bool // a Write has failed
}

func newTimeoutConn(ctx context.Context, c io.ReadWriteCloser, stall time.Duration) *timeoutConn {
	// A QUIC stream must not be closed during a Write, so abort it with a deadline where possible.
	cut := func() { c.Close() }
	switch c := c.(type) {
	case *lanes.Stream:
		cut = c.Abort
	case lanes.Lane:
		cut = func() { _ = c.SetDeadline(time.Unix(1, 0)) }
	}
	return &timeoutConn{
		ReadWriteCloser: c, stall: stall, timer: time.AfterFunc(stall, cut), stop: context.AfterFunc(ctx, cut),
	}
}

func (l *timeoutConn) Read(p []byte) (int, error) {
	n, err := l.ReadWriteCloser.Read(p)
	l.timer.Reset(l.stall)
	return n, err
}

// Write writes at most 64 KiB at a time and resets the stall timer in between, so that a slow peer is not mistaken
// for a dead one.
func (l *timeoutConn) Write(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		var m int
		m, err = l.ReadWriteCloser.Write(p[n:min(len(p), n+64<<10)])
		n += m
		l.timer.Reset(l.stall)
	}
	l.broken = err != nil
	return n, err
}

// release disables the stall timer and context cancellation, so that another owner can take over the stream.
func (l *timeoutConn) release() {
	l.timer.Stop()
	l.stop()
}

func (l *timeoutConn) Close() error {
	l.release()
	return l.ReadWriteCloser.Close()
}

// dial opens a stream to a peer.
func (s *Store) dial(ctx context.Context, to record.NodeID) (*timeoutConn, error) {
	if s.opener == nil {
		return nil, errors.New("this store cannot reach other nodes")
	}
	c, err := s.opener.Open(ctx, to, Protocol)
	if err != nil {
		return nil, err
	}
	return newTimeoutConn(ctx, c, s.cfg.Stall), nil
}
