package transport

import (
	"context"
	"errors"
	"fmt"

	"github.com/quic-go/quic-go"
)

// Serve passes incoming streams to the handler for their protocol until ctx is cancelled or the endpoint is closed.
// It then closes the endpoint and waits for all handlers to return. Streams of a protocol without a handler are
// closed. Serve returns an error if the socket fails.
func (e *Endpoint) Serve(ctx context.Context, handlers map[string]Handler) error {
	ln, err := e.tr.Listen(e.serverTLS(), quicConfig())
	if err != nil {
		return fmt.Errorf("serve: %w", err)
	}
	over, err := e.tcp.Listen(e.serverTLS(), tunnelConfig())
	if err != nil {
		return fmt.Errorf("serve: %w", err)
	}
	defer e.serving.Wait()
	defer e.shutdown()
	stop := context.AfterFunc(ctx, func() { ln.Close() })
	defer stop()
	e.start(over, func(conn *quic.Conn) { e.serveConn(conn, handlers) })
	return e.serveError(ctx, e.accept(ln))
}

// accept registers incoming connections until ln fails.
func (e *Endpoint) accept(ln *quic.Listener) error {
	for {
		conn, err := ln.Accept(context.Background())
		if err != nil {
			return err
		}
		p, err := peerOf(conn)
		if err != nil {
			_ = conn.CloseWithError(1, err.Error())
			continue
		}
		if err := e.addConn(p, conn); err != nil {
			return err
		}
	}
}

func (e *Endpoint) serveError(ctx context.Context, err error) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if ctx.Err() != nil || e.closed || errors.Is(err, ErrClosed) || errors.Is(err, context.Canceled) {
		return nil
	}
	return fmt.Errorf("serve: %w", err)
}

// start begins serving streams on the existing connections and on all later ones.
func (e *Endpoint) start(overTCP *quic.Listener, serve func(*quic.Conn)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return
	}
	e.serve = serve
	for _, l := range e.cfg.TCP {
		e.serving.Go(func() { e.serveTCP(l) })
	}
	e.serving.Go(func() { _ = e.accept(overTCP) }) // returns when the endpoint is closed
	for _, list := range e.conns {
		for _, conn := range list {
			e.serving.Go(func() { serve(conn) })
		}
	}
}

// addConn registers a new incoming or outgoing connection and enforces the per-peer connection limit.
func (e *Endpoint) addConn(p peer, conn *quic.Conn) error {
	e.mu.Lock()
	if e.closed {
		e.mu.Unlock()
		_ = conn.CloseWithError(0, "node stops")
		return ErrClosed
	}
	e.conns[p] = append(e.conns[p], conn)
	var surplus *quic.Conn
	switch list := e.conns[p]; {
	// Over the limit, close the new connection and not the oldest one, because the older ones are in the middle of
	// transfers.
	case p.proto == Lane && len(list) > maxLanes:
		surplus, e.conns[p] = conn, list[:maxLanes]
	case p.proto != Lane && len(list) > maxConns:
		surplus, e.conns[p] = list[0], list[1:]
	}
	if d := e.dials[p]; d != nil && len(d.accepted) == 0 {
		d.accepted <- conn
	}
	if t := tunnelOf(conn); t != nil {
		e.serving.Go(func() { t.bindLifetime(conn) })
	}
	if e.serve != nil {
		serve := e.serve
		e.serving.Go(func() { serve(conn) })
	}
	e.mu.Unlock()
	if surplus != nil {
		_ = surplus.CloseWithError(0, "too many connections")
	}
	return nil
}

func peerOf(conn *quic.Conn) (peer, error) {
	s := conn.ConnectionState().TLS
	id, err := idOf(s.PeerCertificates)
	return peer{id, s.NegotiatedProtocol}, err
}

// serveConn serves the streams that the peer opens until the connection ends.
func (e *Endpoint) serveConn(conn *quic.Conn, handlers map[string]Handler) {
	p, err := peerOf(conn)
	if err != nil {
		return // unreachable: the certificate was checked in the handshake
	}
	defer e.removeConn(p, conn)
	slots := e.slotsOf(p)
	for {
		s, err := conn.AcceptStream(context.Background())
		if err != nil {
			return
		}
		h := handlers[p.proto]
		if h == nil {
			stream{Stream: s}.Close()
			continue
		}
		select {
		case slots <- struct{}{}:
		case <-conn.Context().Done():
			return
		}
		e.served.Inc()
		e.serving.Go(func() {
			defer func() { <-slots }()
			h(s.Context(), p.id, incoming{e.newStream(s, p, conn), conn})
		})
	}
}

func (e *Endpoint) slotsOf(p peer) chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.slots[p] == nil {
		e.slots[p] = make(chan struct{}, e.cfg.streams(p.proto))
	}
	return e.slots[p]
}

// removeConn unregisters a connection that has ended.
func (e *Endpoint) removeConn(p peer, conn *quic.Conn) {
	e.mu.Lock()
	defer e.mu.Unlock()
	kept := e.conns[p][:0:0]
	for _, c := range e.conns[p] {
		if c != conn {
			kept = append(kept, c)
		}
	}
	e.setConnsLocked(p, kept)
}

// liveLocked returns the newest connection that is not known to have ended.
func (e *Endpoint) liveLocked(p peer) *quic.Conn {
	list := e.conns[p]
	n := len(list)
	for n > 0 && list[n-1].Context().Err() != nil {
		n--
	}
	if n < len(list) {
		e.setConnsLocked(p, list[:n:n])
	}
	if n == 0 {
		return nil
	}
	return list[n-1]
}

func (e *Endpoint) setConnsLocked(p peer, list []*quic.Conn) {
	if len(list) > 0 {
		e.conns[p] = list
		return
	}
	delete(e.conns, p)
	delete(e.idle, p)
	// Handlers that are still running keep their own reference to the semaphore, so it is safe to delete.
	delete(e.slots, p)
}
