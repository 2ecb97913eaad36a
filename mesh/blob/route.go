package blob

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/stripe"
)

// A Network is an Opener that knows better ways for large transfers; *mesh.Endpoint is one.
type Network interface {
	// Local reports whether a connected peer seems to be on this machine.
	Local(record.NodeID) bool
	// RTT is the round trip to a connected peer.
	RTT(record.NodeID) (time.Duration, bool)
	// OpenLane opens a stream to the peer's Serve on a connection of its own.
	OpenLane(context.Context, record.NodeID) (io.ReadWriteCloser, error)
}

// stripeRTT is the round trip from which lost packets cost more than lanes do.
const stripeRTT = 5 * time.Millisecond

func (s *Store) local(peer record.NodeID) bool {
	n, ok := s.opener.(Network)
	return ok && n.Local(peer)
}

// dialFor opens the best stream to a peer for so many bytes: a socket to one on this
// machine, stripes to one that is far, a plain stream where neither is to be had.
func (s *Store) dialFor(ctx context.Context, to record.NodeID, size int64) (*link, error) {
	l, err := s.dial(ctx, to)
	n, ok := s.opener.(Network)
	if err != nil || !ok || size <= group {
		return l, err
	}
	var token record.Ref
	rand.Read(token[:])
	var better io.ReadWriteCloser
	switch rtt, _ := n.RTT(to); {
	case rtt >= stripeRTT:
		better, err = s.dialStripes(l, n, to, token, rtt)
	case n.Local(to):
		better, err = dialSocket(l, token)
	default:
		return l, nil
	}
	if err != nil { // a peer of an earlier release, or in a container
		l.Close()
		return s.dial(ctx, to)
	}
	return newLink(ctx, better, s.cfg.Stall), nil
}

// ask sends a request about one name and returns its answer.
func ask(l *link, op uint8, name record.Ref) (a answer, err error) {
	if err = writeFrame(l, request{version, op, []offer{{Ref: name}}}); err == nil {
		err = readAnswer(l, &a)
	}
	return a, err
}

func (s *Store) dialStripes(l *link, n Network, to record.NodeID, token record.Ref, rtt time.Duration) (io.ReadWriteCloser, error) {
	first, err := askLane(l, opStripe, token)
	if err != nil {
		return nil, err
	}
	return stripe.Dial(first, rtt, func(ctx context.Context) (stripe.Lane, error) {
		c, err := n.OpenLane(ctx, to)
		if err != nil {
			return nil, err
		}
		l := newLink(ctx, c, s.cfg.Stall)
		lane, err := askLane(l, opLane, token)
		if err != nil {
			l.Close()
		}
		return lane, err
	}), nil
}

func askLane(l *link, op uint8, token record.Ref) (stripe.Lane, error) {
	lane, ok := l.ReadWriteCloser.(stripe.Lane)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	_, err := ask(l, op, token)
	l.release()
	return lane, err
}

// A stripeName is what a peer's lanes name their stream by.
type stripeName struct {
	peer  record.NodeID
	token record.Ref
}

// serveStripes serves one request on a stream whose first lane is l.
func (s *Store) serveStripes(ctx context.Context, l *link, name stripeName) {
	first, ok := agree(l, true)
	if !ok {
		return
	}
	st := stripe.Accept(first)
	s.stripes.Store(name, st)
	defer s.stripes.CompareAndDelete(name, st)
	s.serve(ctx, name.peer, st, false)
}

func (s *Store) serveLane(l *link, name stripeName) {
	st, known := s.stripes.Load(name)
	if lane, ok := agree(l, known); ok {
		st.(*stripe.Stream).Carry(lane)
	}
}

// agree answers a request for a lane.
func agree(l *link, yes bool) (stripe.Lane, bool) {
	lane, ok := l.ReadWriteCloser.(stripe.Lane)
	if !ok || !yes {
		refuse(l, "no such lane")
		return nil, false
	}
	defer l.release()
	return lane, writeFrame(l, answer{}) == nil
}
