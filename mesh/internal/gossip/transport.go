package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

const (
	sendTimeout = 6 * time.Second // allows for a handshake
	maxInFlight = 32              // unacknowledged packets per peer
	maxPacket   = 64 << 10        // bytes
	packetQueue = 256
)

var errNotRunning = wire.Refuse(wire.Unavailable, "gossip: this gateway has not joined yet")

// A transport carries memberlist's packets and streams as RPCs.
type transport struct {
	cfg     Config
	packets chan *memberlist.Packet
	streams chan net.Conn
	sends   sync.WaitGroup

	mu       sync.Mutex
	ctx      context.Context // nil unless the detector runs
	inFlight map[record.NodeID]int
}

func newTransport(c Config, m *wire.Mux) *transport {
	t := &transport{cfg: c, packets: make(chan *memberlist.Packet, packetQueue), streams: make(chan net.Conn),
		inFlight: map[record.NodeID]int{}}
	wire.Handle(m, wire.Gossip, t.receive)
	wire.HandleUpgrade(m, wire.GossipStream, t.accept)
	return t
}

func (t *transport) start(ctx context.Context) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ctx = ctx
}

// wait stops new sends and waits for the others.
func (t *transport) wait() {
	t.mu.Lock()
	t.ctx = nil
	t.mu.Unlock()
	t.sends.Wait()
}

func (t *transport) context() context.Context {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ctx
}

// addrOf returns the address by which memberlist knows a node: a private IPv6 address with 120 bits of the node's ID.
func addrOf(id record.NodeID) netip.AddrPort {
	ip := [16]byte{0xfd}
	copy(ip[1:], id[:])
	return netip.AddrPortFrom(netip.AddrFrom16(ip), 1)
}

// memberAt returns the current gateway that has the given address. Gossip can therefore direct traffic nowhere else.
func (t *transport) memberAt(addr string) (record.NodeID, bool) {
	want, _ := netip.ParseAddrPort(addr) // An invalid address matches no member.
	for _, id := range t.cfg.Members() {
		if addrOf(id) == want {
			return id, true
		}
	}
	return record.NodeID{}, false
}

func (t *transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	a := addrOf(t.cfg.Self)
	return a.Addr().AsSlice(), int(a.Port()), nil
}

func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *transport) StreamCh() <-chan net.Conn           { return t.streams }
func (t *transport) Shutdown() error                     { return nil }

// WriteTo sends a packet without blocking. Like UDP, it drops a packet that it cannot deliver.
func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	id, ok := t.memberAt(addr)
	t.mu.Lock()
	defer t.mu.Unlock()
	if ctx := t.ctx; ok && ctx != nil && t.inFlight[id] < maxInFlight {
		t.inFlight[id]++
		q := wire.GossipPacket{Data: append([]byte(nil), b...)}
		t.sends.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, sendTimeout)
			defer cancel()
			_, _ = wire.Call(ctx, t.cfg.Picker, id, wire.Gossip, q)
			t.mu.Lock()
			defer t.mu.Unlock()
			t.inFlight[id]--
		})
	}
	return time.Now(), nil
}

func (t *transport) receive(_ context.Context, c wire.Caller, q wire.GossipPacket) (wire.Ack, error) {
	if len(q.Data) > maxPacket {
		return wire.Ack{}, wire.Refuse(wire.Invalid,
			fmt.Sprintf("gossip: the packet has %d bytes, the limit is %d", len(q.Data), maxPacket))
	}
	from := net.UDPAddrFromAddrPort(addrOf(c.ID))
	select {
	case t.packets <- &memberlist.Packet{Buf: q.Data, From: from, Timestamp: time.Now()}:
	default:
	}
	return wire.Ack{}, nil
}

func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	id, ok := t.memberAt(addr)
	ctx := t.context()
	if !ok || ctx == nil {
		return nil, fmt.Errorf("gossip: %s is not a reachable gateway", addr)
	}
	short, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, s, err := wire.Upgrade(short, t.cfg.Picker, id, wire.GossipStream, wire.Ack{})
	if err != nil {
		return nil, err
	}
	return t.newConn(ctx, s, id)
}

func (t *transport) accept(_ context.Context, c wire.Caller, _ wire.Ack, accept wire.Accept[wire.Ack]) error {
	ctx := t.context()
	if ctx == nil {
		return errNotRunning
	}
	s, err := accept(wire.Ack{})
	if err != nil {
		return err
	}
	conn, err := t.newConn(ctx, s, c.ID)
	if err != nil {
		return err
	}
	select {
	case t.streams <- conn:
		<-conn.closed
		return nil
	case <-ctx.Done():
		return conn.Close()
	}
}

type deadlineStream interface {
	io.ReadWriteCloser
	SetDeadline(time.Time) error
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
}

// A conn is a stream in the form of a net.Conn.
type conn struct {
	deadlineStream
	local, remote record.NodeID
	closed        chan struct{}
	release       func()
}

// newConn wraps a stream, and interrupts its reads and writes when ctx is cancelled.
func (t *transport) newConn(ctx context.Context, s io.ReadWriteCloser, remote record.NodeID) (*conn, error) {
	stream, ok := s.(deadlineStream)
	if !ok {
		return nil, errors.Join(errors.New("gossip: the stream has no deadlines"), s.Close())
	}
	c := &conn{deadlineStream: stream, local: t.cfg.Self, remote: remote, closed: make(chan struct{})}
	stop := context.AfterFunc(ctx, func() { _ = stream.SetDeadline(time.Unix(1, 0)) })
	c.release = sync.OnceFunc(func() {
		stop()
		close(c.closed)
	})
	return c, nil
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(addrOf(c.local)) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(addrOf(c.remote)) }

func (c *conn) Close() error {
	defer c.release()
	return c.deadlineStream.Close()
}
