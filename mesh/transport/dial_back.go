package transport

import (
	"context"
	"fmt"
	"slices"

	"github.com/quic-go/quic-go"

	"idlemesh/ledger/record"
)

// A Summoner asks a peer, by way of a third node, to connect to this endpoint with the given protocol.
type Summoner func(ctx context.Context, id record.NodeID, proto string) error

// SetSummoner makes Open call s for a peer that is not connected and has no known address.
func (e *Endpoint) SetSummoner(s Summoner) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.summon = s
}

// awaitDialBack summons a peer and returns the connection that the peer makes.
func awaitDialBack(ctx context.Context, p peer, summon Summoner, d *pendingDial) (*quic.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, 2*handshakeTimeout,
		fmt.Errorf("%w: the peer did not dial back", ErrNoPath))
	defer cancel()
	if err := summon(ctx, p.id, p.proto); err != nil && ctx.Err() == nil && len(d.accepted) == 0 {
		return nil, fmt.Errorf("%w: %v", ErrNoPath, err)
	}
	select {
	case conn := <-d.accepted:
		return conn, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// DialBack makes a new connection to a peer that has asked for one. It never reuses a connection, because the
// request means that the peer has none.
func (e *Endpoint) DialBack(ctx context.Context, to record.NodeID, proto string) error {
	e.mu.Lock()
	addrs := e.routes[to].addrs
	e.mu.Unlock()
	_, err := e.dial(ctx, peer{to, proto}, addrs)
	return err
}

// Disconnect closes the Control and Blob connections to a peer. The next Open dials again.
func (e *Endpoint) Disconnect(id record.NodeID) {
	e.mu.Lock()
	conns := slices.Concat(e.conns[peer{id, Control}], e.conns[peer{id, Blob}])
	e.mu.Unlock()
	for _, conn := range conns {
		_ = conn.CloseWithError(0, "idle") // An error means that the connection was already closed.
	}
}
