package quorum

import (
	"context"
	"crypto"
	"crypto/ed25519"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"idlemesh/ledger/frame"
	"idlemesh/ledger/record"
)

// A serverName identifies a raft server. It combines a keeper's ID with the random ID (incarnation) of the keeper's
// raft store. A keeper that loses its disk therefore rejoins as a new server. This is necessary because it has
// forgotten its votes and could otherwise vote twice in one term.
type serverName struct {
	id          record.NodeID
	incarnation string
}

func (n serverName) String() string               { return n.id.String() + "." + n.incarnation }
func (n serverName) server() raft.ServerID        { return raft.ServerID(n.String()) }
func (n serverName) address() raft.ServerAddress  { return raft.ServerAddress(n.String()) }
func (n serverName) Network() string              { return "mesh" }
func (n serverName) in(c raft.Configuration) bool { return n.suffrage(c) >= 0 }
func (n serverName) is(s raft.Server) bool        { return s.ID == n.server() }
func keyMatches(k crypto.Signer, p record.PublicKey) bool {
	pub, ok := k.Public().(ed25519.PublicKey)
	return ok && record.PublicKey(pub) == p
}

func (n serverName) suffrage(c raft.Configuration) raft.ServerSuffrage {
	for _, s := range c.Servers {
		if n.is(s) {
			return s.Suffrage
		}
	}
	return -1
}

func parseName(s string) (n serverName, err error) {
	id, incarnation, ok := strings.Cut(s, ".")
	if !ok {
		return n, fmt.Errorf("invalid raft server name %.80q", s)
	}
	n.incarnation = incarnation
	n.id, err = record.ParseNodeID(id)
	return n, err
}

// Stream kinds. The first byte of each stream is one of these.
const (
	streamRaft  = 'r' // carries a hello message, followed by raft's own protocol
	streamState = 'a' // asks for a keeper's status; the reply is a peerState
	streamSign  = 's' // asks a keeper to sign a tree head; the reply is a signReply
	streamJoin  = 'j' // asks the leader to add the sender to the cluster; the reply is a joinReply
	streamRead  = 'f' // asks the leader for its log size (raft's ReadIndex); the reply is a readReply
)

// A hello is the first message on a raft stream. It identifies the intended recipient.
type hello struct {
	// This is the recipient's raft server name. A keeper gets a new name when it loses its raft log, and ignores
	// streams addressed to its old name.
	To string `cbor:"1,keyasint"`
}

const (
	maxFrame     = 64 << 10
	dialTimeout  = 2 * time.Second
	replyTimeout = 5 * time.Second
)

var frames = frame.Codec{MaxSize: maxFrame}

// call performs one request-response RPC with another keeper.
func call[Q, R any](ctx context.Context, m *Member, to record.NodeID, kind byte, q Q) (r R, err error) {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	s, err := m.cfg.Open(ctx, to)
	if err != nil {
		return r, err
	}
	c := newConn(s, m.name, serverName{id: to})
	defer c.Close()
	stop := context.AfterFunc(ctx, func() { c.interrupt() })
	defer stop()
	if err := frames.Write(c, []byte{kind}, q); err != nil {
		return r, err
	}
	return r, frames.Read(c, &r)
}

// A conn adapts a stream to net.Conn.
type conn struct {
	io.ReadWriteCloser
	local, remote net.Addr
	gone          chan struct{} // closed by Close

	writing sync.Mutex // serialises Write and Close, which streams do not allow to run concurrently
	mu      sync.Mutex
	closed  bool
}

func newConn(s io.ReadWriteCloser, local, remote net.Addr) *conn {
	return &conn{ReadWriteCloser: s, local: local, remote: remote, gone: make(chan struct{})}
}

func (c *conn) Write(p []byte) (int, error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	return c.ReadWriteCloser.Write(p)
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return nil
	}
	c.closed = true
	c.mu.Unlock()
	c.interrupt()
	c.writing.Lock()
	defer c.writing.Unlock()
	close(c.gone)
	return c.ReadWriteCloser.Close()
}

// interrupt unblocks pending reads and writes by setting a deadline in the past.
func (c *conn) interrupt() { c.deadline(time.Unix(1, 0)) }

func (c *conn) deadline(t time.Time) {
	if d, ok := c.ReadWriteCloser.(interface{ SetDeadline(time.Time) error }); ok {
		_ = d.SetDeadline(t) // This fails only if the stream is already closed.
	}
}

// SetDeadline implements net.Conn.
func (c *conn) SetDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.deadline(t)
	}
	return nil
}

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(t time.Time) error { return c.SetDeadline(t) }

// SetWriteDeadline implements net.Conn.
func (c *conn) SetWriteDeadline(t time.Time) error { return c.SetDeadline(t) }

// LocalAddr implements net.Conn.
func (c *conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr implements net.Conn.
func (c *conn) RemoteAddr() net.Addr { return c.remote }

// A streamLayer implements raft.StreamLayer over the streams between keepers.
type streamLayer struct {
	me   serverName
	cfg  Config
	in   chan net.Conn
	done chan struct{}

	mu         sync.Mutex
	conns      map[*conn]bool // open connections; true for those that this keeper dialled
	mutedUntil time.Time      // Dial fails until this time
	closed     bool
}

func newStreamLayer(me serverName, c Config) *streamLayer {
	return &streamLayer{me: me, cfg: c, in: make(chan net.Conn), done: make(chan struct{}), conns: map[*conn]bool{}}
}

// Accept implements net.Listener.
func (l *streamLayer) Accept() (net.Conn, error) {
	select {
	case c := <-l.in:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

// Addr implements net.Listener.
func (l *streamLayer) Addr() net.Addr { return l.me }

// Close implements net.Listener. It also closes all raft connections.
func (l *streamLayer) Close() error {
	l.mu.Lock()
	if !l.closed {
		l.closed = true
		close(l.done)
	}
	l.mu.Unlock()
	l.closeConns(func(bool) bool { return true })
	return nil
}

// mute closes all outgoing connections and makes Dial fail for the duration d.
func (l *streamLayer) mute(d time.Duration) {
	l.mu.Lock()
	l.mutedUntil = time.Now().Add(d)
	l.mu.Unlock()
	l.closeConns(func(dialled bool) bool { return dialled })
}

func (l *streamLayer) closeConns(which func(dialled bool) bool) {
	l.mu.Lock()
	var all []*conn
	for c, dialled := range l.conns {
		if which(dialled) {
			all = append(all, c)
		}
	}
	l.mu.Unlock()
	for _, c := range all {
		_ = c.Close() // The connection is being discarded, so the error does not matter.
		l.untrack(c)
	}
}

func (l *streamLayer) track(c *conn, dialled bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || dialled && time.Now().Before(l.mutedUntil) {
		return net.ErrClosed
	}
	for old := range l.conns { // Raft closes connections without telling this layer, so prune the closed ones here.
		select {
		case <-old.gone:
			delete(l.conns, old)
		default:
		}
	}
	l.conns[c] = dialled
	return nil
}

func (l *streamLayer) untrack(c *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, c)
}

// Dial implements raft.StreamLayer.
func (l *streamLayer) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	n, err := parseName(string(to))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), min(timeout, dialTimeout))
	defer cancel()
	s, err := l.cfg.Open(ctx, n.id)
	if err != nil {
		return nil, err
	}
	c := newConn(s, l.me, n)
	if err := l.track(c, true); err != nil {
		_ = c.Close()
		return nil, err
	}
	if err := frames.Write(c, []byte{streamRaft}, hello{To: n.String()}); err != nil {
		_ = c.Close()
		return nil, err
	}
	return c, nil
}

// serve passes an incoming stream to raft and blocks until raft has closed it.
func (l *streamLayer) serve(ctx context.Context, c *conn) {
	var h hello
	if err := frames.Read(c, &h); err != nil || h.To != l.me.String() {
		return
	}
	if l.track(c, false) != nil {
		return
	}
	defer l.untrack(c)
	select {
	case l.in <- c:
	case <-l.done:
		return
	case <-ctx.Done():
		return
	}
	select {
	case <-c.gone:
	case <-l.done:
	case <-ctx.Done():
	}
}

// Serve handles a stream opened by another keeper and returns when the stream is finished. It closes streams from
// peers that are not keepers.
func (m *Member) Serve(ctx context.Context, from record.NodeID, s io.ReadWriteCloser) {
	c := newConn(s, m.name, serverName{id: from})
	defer c.Close()
	r := m.running()
	if !m.isPeer(r, from) {
		return
	}
	c.deadline(time.Now().Add(replyTimeout))
	var kind [1]byte
	if _, err := io.ReadFull(c, kind[:]); err != nil {
		return
	}
	switch kind[0] {
	case streamRaft:
		if r != nil {
			c.deadline(time.Time{})
			m.layer.serve(ctx, c)
		}
	case streamState:
		c.serveRPC(func(emptyRequest) peerState { return m.state() })
	case streamSign:
		c.serveRPC(func(q signRequest) signReply { return m.sign(ctx, q) })
	case streamJoin:
		c.serveRPC(func(q joinRequest) joinReply { return m.admit(ctx, from, q) })
	case streamRead:
		c.serveRPC(func(emptyRequest) readReply { return m.handleRead(ctx) })
	}
}

func (c *conn) serveRPC[Q, R any](f func(Q) R) {
	var q Q
	if frames.Read(c, &q) == nil {
		_ = frames.Write(c, nil, f(q)) // The caller may have disconnected, so ignore the error.
	}
}
