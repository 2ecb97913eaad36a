package blob

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/lanes"
)

// A Network is an Opener that supports faster transports for large transfers. *transport.Endpoint implements it.
type Network interface {
	// Local reports whether a connected peer seems to be on this machine.
	Local(record.NodeID) bool
	// RTT returns the round-trip time to a connected peer.
	RTT(record.NodeID) (time.Duration, bool)
	// OpenLane opens a stream to the peer's Serve on a dedicated connection.
	OpenLane(context.Context, record.NodeID) (io.ReadWriteCloser, error)
}

// stripeRTT is the round-trip time above which a transfer is striped over several connections. On such paths, packet
// loss limits a single connection enough to justify the extra ones.
const stripeRTT = 5 * time.Millisecond

func (s *Store) local(peer record.NodeID) bool {
	n, ok := s.opener.(Network)
	return ok && n.Local(peer)
}

// dialFor opens the best transport for transferring size bytes: a Unix socket to a local peer, a striped stream to a
// distant peer, and a plain QUIC stream otherwise.
func (s *Store) dialFor(ctx context.Context, to record.NodeID, size int64) (*timeoutConn, error) {
	l, err := s.dial(ctx, to)
	n, ok := s.opener.(Network)
	if err != nil || !ok || size <= groupBytes {
		return l, err
	}
	var token record.Ref
	rand.Read(token[:])
	var fast io.ReadWriteCloser
	switch rtt, _ := n.RTT(to); {
	case rtt >= stripeRTT:
		fast, err = s.dialStripes(l, n, to, token, rtt)
	case n.Local(to):
		fast, err = dialSocket(l, token)
	default:
		return l, nil
	}
	if err != nil { // fall back if the peer runs in a container
		l.Close()
		return s.dial(ctx, to)
	}
	return newTimeoutConn(ctx, fast, s.cfg.Stall), nil
}

// roundTrip sends a request with a single Ref and returns the response.
func roundTrip(l *timeoutConn, op uint8, name record.Ref) (a response, err error) {
	if err = frames.Write(l, nil, request{version, op, []offer{{Ref: name}}}); err == nil {
		err = readAnswer(l, &a)
	}
	return a, err
}

func (s *Store) dialStripes(
	l *timeoutConn, n Network, to record.NodeID, token record.Ref, rtt time.Duration,
) (io.ReadWriteCloser, error) {
	first, err := requestLane(l, opStripe, token)
	if err != nil {
		return nil, err
	}
	return lanes.Dial(first, rtt, func(ctx context.Context) (lanes.Lane, error) {
		c, err := n.OpenLane(ctx, to)
		if err != nil {
			return nil, err
		}
		l := newTimeoutConn(ctx, c, s.cfg.Stall)
		lane, err := requestLane(l, opLane, token)
		if err != nil {
			l.Close()
		}
		return lane, err
	}), nil
}

func requestLane(l *timeoutConn, op uint8, token record.Ref) (lanes.Lane, error) {
	lane, ok := l.ReadWriteCloser.(lanes.Lane)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	_, err := roundTrip(l, op, token)
	l.release()
	return lane, err
}

// A stripeKey identifies the striped stream that a peer's lanes belong to.
type stripeKey struct {
	peer  record.NodeID
	token record.Ref
}

// serveStripes serves one request on a stream that is striped over several connections (lanes). l is the first lane.
func (s *Store) serveStripes(ctx context.Context, l *timeoutConn, name stripeKey) {
	first, ok := acceptLane(l, true)
	if !ok {
		return
	}
	st := lanes.Accept(first)
	s.stripes.Store(name, st)
	defer s.stripes.CompareAndDelete(name, st)
	s.serve(ctx, name.peer, st, false)
}

func (s *Store) serveLane(l *timeoutConn, name stripeKey) {
	st, known := s.stripes.Load(name)
	if lane, ok := acceptLane(l, known); ok {
		st.(*lanes.Stream).Carry(lane)
	}
}

// acceptLane accepts or refuses a peer's request to use connection l as one lane of a striped stream.
func acceptLane(l *timeoutConn, yes bool) (lanes.Lane, bool) {
	lane, ok := l.ReadWriteCloser.(lanes.Lane)
	if !ok || !yes {
		refuse(l, "no such lane")
		return nil, false
	}
	defer l.release()
	return lane, frames.Write(l, nil, response{}) == nil
}
