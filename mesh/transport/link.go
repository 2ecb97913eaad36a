package transport

import (
	"context"
	"io"
	"time"

	"github.com/quic-go/quic-go"

	"idlemesh/ledger/record"
)

// A link's peers have another path through their gateway, so they give up on a silent link early.
const (
	linkKeepAlive   = time.Second
	linkIdleTimeout = 3 * time.Second
)

// A Link is one connection of the Direct protocol, either over UDP or through a relay. Unlike an Endpoint it never
// redials, and it ends after three seconds of silence. A Link is safe for concurrent use.
type Link struct {
	e    *Endpoint
	p    peer
	conn *quic.Conn
}

func linkConfig(c *quic.Config) *quic.Config {
	c.KeepAlivePeriod, c.MaxIdleTimeout = linkKeepAlive, linkIdleTimeout
	return c
}

func (e *Endpoint) addLink(p peer, conn *quic.Conn) (*Link, error) {
	if err := e.addConn(p, conn); err != nil {
		return nil, err
	}
	return &Link{e, p, conn}, nil
}

// Open opens a stream on the link. It ignores the node and the protocol, which let a Link serve as a wire.Opener.
func (l *Link) Open(ctx context.Context, _ record.NodeID, _ string) (io.ReadWriteCloser, error) {
	s, err := l.conn.OpenStreamSync(ctx)
	if err != nil {
		return nil, err
	}
	l.e.opened.Inc()
	return l.e.newStream(s, l.p, l.conn), nil
}

// Done returns a channel that is closed when the link has ended.
func (l *Link) Done() <-chan struct{} { return l.conn.Context().Done() }

// Info describes the link's path.
func (l *Link) Info() PeerInfo { return l.e.describe(l.p.id, l.conn) }

// Close ends the link and its streams.
func (l *Link) Close() error {
	l.e.removeConn(l.p, l.conn)
	return l.conn.CloseWithError(0, "")
}
