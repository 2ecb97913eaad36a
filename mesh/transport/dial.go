package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/quic-go/quic-go"

	"idlemesh/ledger/record"
)

// A pendingDial is a dial in progress. Other callers that need the same peer wait for its result.
type pendingDial struct {
	done chan struct{}
	conn *quic.Conn
	err  error
	// The accepted channel receives the first connection that is added during the dial.
	accepted chan *quic.Conn
}

// attemptDelay is how long one address is tried before the next is dialled in parallel (Happy Eyeballs, RFC 8305).
const attemptDelay = 250 * time.Millisecond

// conn returns a live connection to the peer, dialling if necessary. Concurrent callers share one dial.
func (e *Endpoint) conn(ctx context.Context, p peer) (*quic.Conn, error) {
	for {
		e.mu.Lock()
		if e.closed {
			e.mu.Unlock()
			return nil, ErrClosed
		}
		if conn := e.liveLocked(p); conn != nil {
			e.mu.Unlock()
			return conn, nil
		}
		d := e.dials[p]
		if d == nil {
			d = &pendingDial{done: make(chan struct{}), accepted: make(chan *quic.Conn, 1)}
			e.dials[p] = d
			addrs, summon := e.routes[p.id].addrs, e.summon
			e.mu.Unlock()
			if len(addrs) == 0 && summon != nil {
				d.conn, d.err = awaitDialBack(ctx, p, summon, d)
			} else {
				d.conn, d.err = e.dial(ctx, p, addrs)
			}
			e.mu.Lock()
			delete(e.dials, p)
			e.mu.Unlock()
			close(d.done)
			return d.conn, d.err
		}
		e.mu.Unlock()
		select {
		case <-d.done:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
		// If the shared dial failed only because the dialling caller's context ended, loop and dial again.
		if d.err == nil || !errors.Is(d.err, context.Canceled) && !errors.Is(d.err, context.DeadlineExceeded) {
			return d.conn, d.err
		}
	}
}

func (e *Endpoint) dial(ctx context.Context, p peer, addrs []net.Addr) (*quic.Conn, error) {
	if len(addrs) == 0 {
		return nil, fmt.Errorf("%w: the peer is not connected and has no known address", ErrNoPath)
	}
	f, err := e.dialAny(ctx, p, e.clientTLS(p), addrs)
	e.countDial(err)
	if ctx.Err() == nil && p.proto != Lane {
		e.recordDial(p.id, f, err)
	}
	if err != nil {
		return nil, err
	}
	return f.conn, e.addConn(p, f.conn)
}

// A peerRoute holds a peer's known addresses and the outcome of the last dial.
type peerRoute struct {
	addrs       []net.Addr // most promising address first
	udpFailedAt time.Time  // when UDP last failed while TCP worked; zero once UDP works again
	err         error      // error of the last dial
}

// recordDial updates the peer's route with the outcome of a dial.
func (e *Endpoint) recordDial(id record.NodeID, f dialResult, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	r := e.routes[id]
	r.err = err
	if err == nil {
		r.addrs, r.udpFailedAt = moveToFront(f.addr, r.addrs), time.Time{}
		if tunnelOf(f.conn) != nil {
			r.udpFailedAt = time.Now()
		}
	}
	e.routes[id] = r
}

// A dialResult is an established connection and the candidate address that produced it.
type dialResult struct {
	conn *quic.Conn
	addr net.Addr
}

// dialAny returns the first connection that succeeds at any of the addresses. It tries UDP first and falls back to
// TCP if UDP gets no response.
func (e *Endpoint) dialAny(ctx context.Context, p peer, conf *tls.Config, addrs []net.Addr) (dialResult, error) {
	short, cancel := context.WithTimeoutCause(ctx, handshakeTimeout, errHandshakeTimeout)
	defer cancel()
	f, err := race(short, e.udpHeadStartFor(p.id), []attempt{
		func(ctx context.Context) (dialResult, error) {
			return race(ctx, attemptDelay, e.udpAttempts(p, conf, addrs))
		},
		func(ctx context.Context) (dialResult, error) {
			return race(ctx, attemptDelay, e.tcpAttempts(p, conf, addrs))
		},
	})
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return f, err
}

func (e *Endpoint) udpAttempts(p peer, conf *tls.Config, addrs []net.Addr) (tries []attempt) {
	for _, addr := range addrs {
		tries = append(tries, func(ctx context.Context) (dialResult, error) {
			conn, err := e.dialUDP(ctx, p, conf, addr)
			return dialResult{conn, addr}, err
		})
	}
	return tries
}

// dialUDP dials one address over UDP. A host name is resolved first and all of its IP addresses are raced.
func (e *Endpoint) dialUDP(ctx context.Context, p peer, conf *tls.Config, addr net.Addr) (*quic.Conn, error) {
	list := []net.Addr{addr}
	if h, ok := addr.(Host); ok {
		var err error
		if list, err = lookUp(ctx, h); err != nil {
			return nil, newDialError("udp", string(h), noPathError{err})
		}
	}
	var tries []attempt
	for _, a := range list {
		tries = append(tries, func(ctx context.Context) (dialResult, error) {
			conn, err := e.tr.Dial(ctx, a, conf, quicConfig())
			if err != nil {
				err = newDialError("udp", a.String(), describeDialError(ctx, p, err))
			}
			return dialResult{conn, a}, err
		})
	}
	f, err := race(ctx, attemptDelay, tries)
	return f.conn, err
}

func lookUp(ctx context.Context, h Host) ([]net.Addr, error) {
	host, service, err := net.SplitHostPort(string(h))
	if err != nil {
		return nil, err
	}
	port, err := net.DefaultResolver.LookupPort(ctx, "udp", service)
	if err != nil {
		return nil, err
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	var list []net.Addr
	for _, ip := range interleave(ips)[:min(len(ips), maxAddrs)] {
		list = append(list, &net.UDPAddr{IP: ip.Unmap().AsSlice(), Zone: ip.Zone(), Port: port})
	}
	return list, nil
}

// interleave alternates IPv6 and IPv4 addresses, so that a broken address family delays the dial by only one
// attemptDelay.
func interleave(ips []netip.Addr) []netip.Addr {
	for i := 1; i < len(ips); i++ {
		other := func(ip netip.Addr) bool { return ip.Unmap().Is4() != ips[i-1].Unmap().Is4() }
		if j := slices.IndexFunc(ips[i:], other); j > 0 {
			ips[i], ips[i+j] = ips[i+j], ips[i]
		}
	}
	return ips
}
