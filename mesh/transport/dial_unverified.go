package transport

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"

	"idlemesh/ledger/record"
)

// DialUnverified connects to any node that responds at addr, a UDP address or a Host, and returns its ID for use with
// Open. The ID is not checked against an expected one, so the caller must verify what the node sends against a hash
// or signature obtained elsewhere.
func (e *Endpoint) DialUnverified(ctx context.Context, addr net.Addr, proto string) (record.NodeID, error) {
	id, err := e.dialUnverified(ctx, addr, proto)
	if err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return record.NodeID{}, fmt.Errorf("connect to %s: %w", addr, err)
	}
	return id, nil
}

func (e *Endpoint) dialUnverified(ctx context.Context, addr net.Addr, proto string) (record.NodeID, error) {
	anyone := e.clientTLS(peer{proto: proto})
	anyone.VerifyConnection = func(s tls.ConnectionState) error {
		_, err := idOf(s.PeerCertificates)
		return err
	}
	f, err := e.dialAny(ctx, peer{proto: proto}, anyone, []net.Addr{addr})
	if err != nil {
		return record.NodeID{}, err
	}
	p, err := peerOf(f.conn)
	if err != nil {
		return record.NodeID{}, err
	}
	e.recordDial(p.id, f, nil)
	return p.id, e.addConn(p, f.conn)
}
