package transport

import (
	"context"
	"net"
	"slices"

	"github.com/quic-go/quic-go"

	"idlemesh/ledger/record"
)

// Several processes may hold one key, such as a tenant's commands or a node whose home was copied. Open does not tell
// them apart, and uses the newest connection. The methods in this file address one of them.

// DialAt connects to the process that holds a key at one address. The key may be this endpoint's own. The link affects
// neither side's choice of connection in Open.
func (e *Endpoint) DialAt(ctx context.Context, id record.NodeID, addr net.Addr) (*Link, error) {
	p := peer{id, Direct}
	f, err := e.dialAny(ctx, p, e.clientTLS(p), []net.Addr{addr})
	if err != nil {
		return nil, err
	}
	return e.addLink(p, f.conn)
}

// ConnectionFrom returns a peer's Control connection from the given address, or nil if it has none.
func (e *Endpoint) ConnectionFrom(id record.NodeID, addr net.Addr) *Link {
	e.mu.Lock()
	defer e.mu.Unlock()
	p := peer{id, Control}
	for _, conn := range slices.Backward(e.conns[p]) {
		if conn.Context().Err() == nil && comesFrom(conn, addr) {
			return &Link{e, p, conn}
		}
	}
	return nil
}

// Prefer makes Open use a peer's connections from the given address, until the peer makes a newer one.
func (e *Endpoint) Prefer(id record.NodeID, addr net.Addr) {
	var stale []idleStream
	e.mu.Lock()
	for _, p := range []peer{{id, Control}, {id, Blob}} {
		var others, preferred []*quic.Conn
		for _, conn := range e.conns[p] {
			if comesFrom(conn, addr) {
				preferred = append(preferred, conn)
			} else {
				others = append(others, conn)
			}
		}
		if len(others) > 0 {
			e.conns[p], stale = append(others, preferred...), append(stale, e.idle[p]...)
			delete(e.idle, p)
		}
	}
	e.mu.Unlock()
	for _, s := range stale {
		s.Close()
	}
}

func comesFrom(conn *quic.Conn, addr net.Addr) bool {
	return conn.RemoteAddr().String() == addr.String()
}
