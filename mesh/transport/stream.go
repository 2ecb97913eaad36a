package transport

import (
	"context"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/quic-go/quic-go"

	"idlemesh/ledger/record"
)

// A stream is a QUIC stream that counts towards its endpoint's rates, unless its throttles are nil.
type stream struct {
	*quic.Stream
	conn               *quic.Conn
	sending, receiving *throttle
}

// Read slows a sender down through flow control, by taking its data no faster than the limit.
func (s stream) Read(p []byte) (int, error) {
	if s.receiving == nil {
		return s.Stream.Read(p)
	}
	n, err := s.Stream.Read(p[:s.receiving.portion(len(p))])
	s.receiving.pass(s.conn.Context(), n)
	return n, err
}

// Write sends p. If the stream is throttled, it sends p in portions and waits for the rate limit before each.
func (s stream) Write(p []byte) (n int, err error) {
	if s.sending == nil {
		return s.Stream.Write(p)
	}
	for n < len(p) && err == nil {
		size := s.sending.portion(len(p) - n)
		s.sending.pass(s.Context(), size)
		size, err = s.Stream.Write(p[n : n+size])
		n += size
	}
	return n, err
}

// Close closes both directions of the stream. quic.Stream.Close closes only the sending side.
func (s stream) Close() error {
	s.CancelRead(0)
	return s.Stream.Close()
}

// The incoming type is a stream that the peer opened.
type incoming struct {
	stream
	conn *quic.Conn
}

// RemoteAddr returns the address that the stream's connection comes from.
func (s incoming) RemoteAddr() net.Addr { return s.conn.RemoteAddr() }

// The outgoing type is a stream that this side opened.
type outgoing struct {
	stream
	e    *Endpoint
	p    peer
	conn *quic.Conn
}

// An idleStream is an open stream that waits to be reused by Open.
type idleStream struct {
	outgoing
	since time.Time
}

const (
	maxIdleStreams    = 32               // idle streams per peer and protocol
	idleStreamTimeout = 30 * time.Second // shorter than the server's idle timeout
)

// Keep returns the stream to the idle pool instead of closing it, so that a later Open for the same peer and protocol
// can reuse it. Opening and closing a stream costs more packets than a short exchange. Both sides must have finished
// the exchange, and the peer must expect further requests.
func (s outgoing) Keep() {
	e := s.e
	e.mu.Lock()
	list := append(e.idle[s.p], idleStream{s, time.Now()})
	var old []idleStream
	for len(list) > maxIdleStreams || time.Since(list[0].since) > idleStreamTimeout {
		old, list = append(old, list[0]), list[1:]
	}
	e.idle[s.p] = list
	e.mu.Unlock()
	for _, s := range old {
		s.Close()
	}
}

// takeIdleStream returns the most recently used idle stream to p that is still usable, if there is one.
func (e *Endpoint) takeIdleStream(p peer) (s outgoing, ok bool) {
	for {
		e.mu.Lock()
		e.retryUDPLocked(p)
		newest := e.liveLocked(p)
		list := e.idle[p]
		if len(list) == 0 {
			e.mu.Unlock()
			return s, false
		}
		last := list[len(list)-1]
		e.idle[p] = list[:len(list)-1]
		e.mu.Unlock()
		detour := last.conn != newest && tunnelOf(last.conn) != nil
		if !detour && last.Context().Err() == nil && time.Since(last.since) <= idleStreamTimeout {
			return last.outgoing, true
		}
		last.Close()
	}
}

// OpenLane opens a Lane stream on a new, dedicated connection. Closing the stream closes the connection. Each
// connection has its own congestion control, so several lanes achieve more throughput than one on a lossy path.
func (e *Endpoint) OpenLane(ctx context.Context, to record.NodeID) (io.ReadWriteCloser, error) {
	e.mu.Lock()
	addrs := e.routes[to].addrs
	e.mu.Unlock()
	p := peer{to, Lane}
	conn, err := e.dial(ctx, p, addrs[:min(1, len(addrs))]) // the first address is the one that last worked
	if err != nil {
		return nil, fmt.Errorf("open lane to %s: %w", to.Short(), err)
	}
	s, err := conn.OpenStream()
	l := lane{outgoing{e.newStream(s, p, conn), e, p, conn}}
	if err != nil {
		l.Close()
		return nil, fmt.Errorf("open lane to %s: %w", to.Short(), err)
	}
	return l, nil
}

type lane struct{ outgoing }

// Close closes the lane's connection immediately. Data still in flight is lost.
func (l lane) Close() error {
	l.e.removeConn(l.p, l.conn)
	return l.conn.CloseWithError(0, "")
}
