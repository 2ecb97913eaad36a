package transport

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
)

// When a network blocks UDP, QUIC packets are tunnelled through TLS over TCP, each with a two-byte length prefix. The
// outer TLS only gets the traffic through firewalls. Peers are authenticated by the inner QUIC handshake, as over
// UDP.

const (
	tunnelProtocol     = "idlemesh-packets/1" // ALPN of the outer TLS connection
	maxPacket          = 1452                 // largest QUIC packet that a tunnel accepts, in bytes
	maxTunnels         = 4096                 // tunnels per endpoint
	tunnelQueue        = 64                   // queued packets per tunnel; small to limit queueing delay
	tunnelBuffer       = 16 << 10             // bytes buffered per tunnel and direction
	tunnelWriteTimeout = 200 * time.Millisecond
)

var (
	errTunnelFull  = errors.New("too many connections over TCP")
	errLargePacket = errors.New("a tunnelled packet is too large")
	errNoTunnel    = errors.New("the address does not belong to a TCP tunnel")
)

// A tunnelConn is the byte stream under a tunnel: a TLS-over-TCP connection, or a stream to a relay.
type tunnelConn interface {
	io.ReadWriteCloser
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
}

// A tunnel carries the packets of one QUIC connection. It also serves as the net.Addr of the remote end.
type tunnel struct {
	conn           tunnelConn
	relay          *Relay // nil for a tunnel over TCP
	to             string // remote host:port
	proxy          string // proxy in use, or empty
	out            chan []byte
	done           chan struct{}
	end            func()
	handshakeTimer *time.Timer // closes the tunnel unless a QUIC handshake completes in time
}

// Network implements net.Addr.
func (*tunnel) Network() string { return "tcp" }

// String implements net.Addr.
func (t *tunnel) String() string { return t.to }

// bindLifetime blocks until either the tunnel or conn ends, and then closes the other.
func (t *tunnel) bindLifetime(conn *quic.Conn) {
	t.handshakeTimer.Stop()
	select {
	case <-conn.Context().Done():
		t.end()
	case <-t.done:
		_ = conn.CloseWithError(0, "the tunnel broke")
	}
}

type tunnelPacket struct {
	from *tunnel
	data []byte
}

// The tunnels type multiplexes all TCP tunnels of an endpoint into one net.PacketConn.
type tunnels struct {
	local   net.Addr
	in      chan tunnelPacket
	expired chan struct{} // closed by SetReadDeadline, which quic-go calls to stop reading
	expire  func()
	running sync.WaitGroup

	mu     sync.Mutex
	open   map[*tunnel]bool
	closed bool
}

func newTunnels(local net.Addr) *tunnels {
	s := &tunnels{
		local: local, in: make(chan tunnelPacket, tunnelQueue), expired: make(chan struct{}), open: map[*tunnel]bool{},
	}
	s.expire = sync.OnceFunc(func() { close(s.expired) })
	return s
}

// add starts a tunnel over conn. The tunnel runs until conn fails or stays idle for longer than the QUIC idle
// timeout.
func (s *tunnels) add(conn tunnelConn, t tunnel) (*tunnel, error) {
	t.conn, t.out, t.done = conn, make(chan []byte, tunnelQueue), make(chan struct{})
	t.end = sync.OnceFunc(func() {
		close(t.done)
		_ = conn.SetWriteDeadline(time.Now().Add(tunnelWriteTimeout)) // unblock a pending write
		s.mu.Lock()
		delete(s.open, &t)
		s.mu.Unlock()
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return nil, errors.Join(ErrClosed, conn.Close())
	case len(s.open) >= maxTunnels:
		return nil, errors.Join(errTunnelFull, conn.Close())
	}
	s.open[&t], t.handshakeTimer = true, time.AfterFunc(2*handshakeTimeout, t.end)
	s.running.Go(func() { s.read(&t) })
	s.running.Go(t.write)
	return &t, nil
}

func (s *tunnels) read(t *tunnel) {
	defer t.end()
	r := bufio.NewReaderSize(t.conn, tunnelBuffer)
	for t.conn.SetReadDeadline(time.Now().Add(2*idleTimeout)) == nil {
		p, err := readPacket(r)
		if err != nil {
			return
		}
		select {
		case s.in <- tunnelPacket{t, p[2:]}:
		case <-t.done:
			return
		}
	}
}

// readPacket returns the next packet of a tunnel, including its length prefix.
func readPacket(r *bufio.Reader) ([]byte, error) {
	head, err := r.Peek(2)
	if err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint16(head)
	if n > maxPacket {
		return nil, errLargePacket
	}
	p := make([]byte, 2+n)
	_, err = io.ReadFull(r, p)
	return p, err
}

// write sends queued packets. When the tunnel ends it drains the queue, because the last packet tells the peer that
// the QUIC connection is closed.
func (t *tunnel) write() {
	defer t.conn.Close()
	defer t.handshakeTimer.Stop()
	defer t.end()
	w := bufio.NewWriterSize(t.conn, tunnelBuffer)
	for {
		select {
		case p := <-t.out:
			if t.writePacket(w, p, idleTimeout) != nil {
				return
			}
		case <-t.done:
			for len(t.out) > 0 && t.writePacket(w, <-t.out, tunnelWriteTimeout) == nil {
			}
			return
		}
	}
}

// writePacket buffers a packet and flushes if the queue is empty.
func (t *tunnel) writePacket(w *bufio.Writer, p []byte, within time.Duration) error {
	err := t.conn.SetWriteDeadline(time.Now().Add(within))
	if err == nil {
		_, err = w.Write(p)
	}
	if err == nil && len(t.out) == 0 {
		err = w.Flush()
	}
	return err
}

// ReadFrom implements net.PacketConn.
func (s *tunnels) ReadFrom(b []byte) (int, net.Addr, error) {
	select {
	case p := <-s.in:
		return copy(b, p.data), p.from, nil
	case <-s.expired:
		return 0, nil, os.ErrDeadlineExceeded
	}
}

// WriteTo implements net.PacketConn. If a tunnel's queue stays full, the packet is dropped, as a router would do.
// QUIC's congestion control then slows down, and other tunnels are not blocked for long.
func (s *tunnels) WriteTo(b []byte, to net.Addr) (int, error) {
	t, ok := to.(*tunnel)
	if !ok {
		return 0, errNoTunnel
	}
	p := append(binary.BigEndian.AppendUint16(make([]byte, 0, 2+len(b)), uint16(len(b))), b...)
	select {
	case t.out <- p:
		return len(b), nil
	case <-t.done:
		return 0, net.ErrClosed
	default:
	}
	late := time.NewTimer(tunnelWriteTimeout)
	defer late.Stop()
	select {
	case t.out <- p:
	case <-t.done:
		return 0, net.ErrClosed
	case <-late.C:
	}
	return len(b), nil
}

// Close implements net.PacketConn.
func (s *tunnels) Close() error {
	s.mu.Lock()
	s.closed = true
	list := slices.Collect(maps.Keys(s.open))
	s.mu.Unlock()
	s.expire()
	for _, t := range list {
		t.end()
	}
	s.running.Wait()
	return nil
}

// LocalAddr implements net.PacketConn.
func (s *tunnels) LocalAddr() net.Addr { return s.local }

// SetReadDeadline implements net.PacketConn only as far as quic-go needs: any non-zero deadline stops reading
// permanently.
func (s *tunnels) SetReadDeadline(t time.Time) error {
	if !t.IsZero() {
		s.expire()
	}
	return nil
}

// SetWriteDeadline implements net.PacketConn. It does nothing, because WriteTo blocks only briefly.
func (s *tunnels) SetWriteDeadline(time.Time) error { return nil }

// SetDeadline implements net.PacketConn.
func (s *tunnels) SetDeadline(t time.Time) error { return s.SetReadDeadline(t) }
