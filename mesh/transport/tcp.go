package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/quic-go/quic-go"

	"idlemesh/ledger/record"
)

const (
	// udpHeadStart is how long a dial tries only UDP before it also tries TCP.
	udpHeadStart      = 500 * time.Millisecond
	shortUDPHeadStart = 50 * time.Millisecond // replaces udpHeadStart if UDP failed on the previous dial
	udpRetryInterval  = time.Minute           // interval between attempts to switch from TCP back to UDP
)

func (e *Endpoint) udpHeadStartFor(id record.NodeID) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.routes[id].udpFailedAt.IsZero() {
		return udpHeadStart
	}
	return shortUDPHeadStart
}

// retryUDPLocked periodically probes whether a peer that is reached over TCP responds to UDP again. If so, new
// streams use UDP.
func (e *Endpoint) retryUDPLocked(p peer) {
	r := e.routes[p.id]
	if r.udpFailedAt.IsZero() || time.Since(r.udpFailedAt) < udpRetryInterval || e.closed {
		return
	}
	r.udpFailedAt = time.Now()
	e.routes[p.id] = r
	var tunnelled []peer
	for _, proto := range e.cfg.Protocols {
		if conn := e.liveLocked(peer{p.id, proto}); proto != Lane && proto != Direct &&
			conn != nil && tunnelOf(conn) != nil {
			tunnelled = append(tunnelled, peer{p.id, proto})
		}
	}
	for _, p := range tunnelled {
		e.serving.Go(func() { // closing the endpoint aborts this dial
			ctx, cancel := context.WithTimeout(context.Background(), handshakeTimeout)
			defer cancel()
			f, err := race(ctx, attemptDelay, e.udpAttempts(p, e.clientTLS(p), r.addrs))
			if err == nil && e.addConn(p, f.conn) == nil {
				e.recordDial(p.id, f, nil)
			}
		})
	}
}

// tunnelOf returns the tunnel that carries conn, or nil.
func tunnelOf(conn *quic.Conn) *tunnel {
	t, _ := conn.RemoteAddr().(*tunnel)
	return t
}

func (e *Endpoint) tcpAttempts(p peer, conf *tls.Config, addrs []net.Addr) (tries []attempt) {
	for _, addr := range addrs {
		for _, at := range e.tcpAddrs(addr) {
			tries = append(tries, func(ctx context.Context) (dialResult, error) {
				conn, err := e.dialTunnel(ctx, p, conf, at)
				return dialResult{conn, addr}, newDialError("tcp", at, err)
			})
		}
	}
	return tries
}

// tcpAddrs returns the TCP addresses to try for a peer's UDP address: the same port, and port 443, which most
// firewalls allow. It returns nil on a simulated network.
func (e *Endpoint) tcpAddrs(addr net.Addr) []string {
	host, port, err := net.SplitHostPort(addr.String())
	if _, real := e.tr.Conn.(*net.UDPConn); !real || err != nil {
		return nil
	}
	list := []string{addr.String()}
	if ip := net.ParseIP(host); port != "443" && host != "localhost" && !ip.IsLoopback() {
		list = append(list, net.JoinHostPort(host, "443"))
	}
	return list
}

// dialTunnel opens a TCP tunnel to addr and establishes a QUIC connection through it.
func (e *Endpoint) dialTunnel(ctx context.Context, p peer, conf *tls.Config, addr string) (*quic.Conn, error) {
	t, err := e.tunnelTo(ctx, addr)
	if err != nil {
		return nil, noPathError{err}
	}
	conn, err := e.tcp.Dial(ctx, t, conf, tunnelConfig())
	if err != nil {
		t.end()
		return nil, describeDialError(ctx, p, err)
	}
	return conn, nil
}

func tunnelConfig() *quic.Config {
	c := quicConfig()
	// quic-go's pacer assumes packets of 1280 bytes, and spins while it waits for the budget of a larger one.
	c.InitialPacketSize, c.DisablePathMTUDiscovery = 1280, true
	return c
}

func (e *Endpoint) tunnelTo(ctx context.Context, addr string) (*tunnel, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	raw, through, err := e.dialTCP(ctx, addr)
	if err != nil {
		return nil, err
	}
	c := tls.Client(raw, &tls.Config{
		InsecureSkipVerify: true, // the inner QUIC handshake authenticates the peer
		ServerName:         host, NextProtos: []string{tunnelProtocol}, MinVersion: tls.VersionTLS13,
	})
	if err := c.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, fmt.Errorf("the server at that address is not a node: %w", trimNetError(err))
	}
	return e.tunnels.add(c, tunnel{to: addr, proxy: through})
}

// serveTCP accepts tunnels from l until l is closed.
func (e *Endpoint) serveTCP(l net.Listener) {
	conf := &tls.Config{
		Certificates: []tls.Certificate{e.cert}, NextProtos: []string{tunnelProtocol}, MinVersion: tls.VersionTLS13,
		SessionTicketsDisabled: true,
	}
	slots := make(chan struct{}, maxHandshakes)
	open, closed := context.WithCancel(context.Background())
	defer closed()
	for {
		raw, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // for example, too many open files
			time.Sleep(attemptDelay)
			continue
		}
		slots <- struct{}{}
		e.serving.Go(func() {
			defer func() { <-slots }()
			ctx, cancel := context.WithTimeout(open, handshakeTimeout)
			defer cancel()
			c := tls.Server(raw, conf)
			if c.HandshakeContext(ctx) != nil {
				raw.Close()
				return
			}
			// The error can be ignored: if there are too many tunnels, the add method closes the connection itself.
			_, _ = e.tunnels.add(c, tunnel{to: raw.RemoteAddr().String()})
		})
	}
}
