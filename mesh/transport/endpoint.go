// Package transport connects nodes: mutually authenticated QUIC over one UDP socket, with a fallback that
// tunnels the same packets over TCP where UDP is blocked. It carries opaque streams between NodeIDs.
//
// A stream uses any existing connection to the peer, regardless of which side dialled, so a node behind a NAT is
// reachable over the connection it opened. A node may dial itself, which lets roles in one process talk as if they
// were remote. Two nodes behind NATs connect by hole punching (DialDirect) or through a relay (DialRelay).
//
// An Endpoint is safe for concurrent use.
package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/quic-go/quic-go"

	"idlemesh/ledger/record"
)

// ALPN protocol names. Each protocol has its own connections and limits.
const (
	Control = "idlemesh/1"
	Blob    = "blob/1"
	Lane    = "blob-lane/1" // extra parallel connections for one transfer; see OpenLane
	Direct  = "direct/1"    // RPCs from a tenant to a provider; see Link
	Raft    = "raft/1"      // raft traffic between keepers (ledger replicas)
)

// Timeouts and resource limits.
const (
	handshakeTimeout        = 5 * time.Second
	idleTimeout             = 30 * time.Second
	keepAlive               = 15 * time.Second
	maxStreams              = 1000 // open incoming streams per connection
	maxConns                = 32   // connections per peer and protocol
	maxLanes                = 128  // Lane connections per peer
	maxAddrs                = 8    // addresses remembered per peer
	unverifiedHandshakeRate = 100  // handshakes per second accepted without source address validation
	maxHandshakes           = 1024 // concurrent TLS handshakes on a TCP listener
)

// Config configures an Endpoint. The zero value is usable.
type Config struct {
	// Protocols lists the protocols that this endpoint accepts. Empty means Control, Blob and Lane.
	Protocols []string
	// Streams caps the number of streams served concurrently per peer and protocol; further streams wait. Zero means
	// 64 for Blob and 1000 otherwise.
	Streams int
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
	// Metrics registers counters. Nil means none.
	Metrics prometheus.Registerer
	// TCP lists the listeners that accept tunnels from peers whose networks block UDP. The endpoint closes them.
	TCP []net.Listener
	// Proxy selects the proxy for a TCP connection, like http.ProxyFromEnvironment. Nil means no proxy.
	Proxy func(*http.Request) (*url.URL, error)
}

func (c Config) withDefaults() Config {
	c.Protocols = slices.Clone(c.Protocols)
	if len(c.Protocols) == 0 {
		c.Protocols = []string{Control, Blob, Lane}
	}
	c.Log = cmp.Or(c.Log, slog.Default())
	return c
}

// streams returns how many streams of one peer may be served concurrently for the protocol.
func (c Config) streams(proto string) int {
	if c.Streams == 0 && proto == Blob {
		return 64
	}
	if proto == Lane {
		return maxLanes
	}
	return cmp.Or(c.Streams, maxStreams)
}

// A Handler serves one incoming stream and closes it. The handler's context is cancelled when the stream or its
// connection is closed by either side, or when Serve ends. An unreachable peer is detected within 30 seconds.
type Handler func(ctx context.Context, from record.NodeID, s io.ReadWriteCloser)

// Errors that callers branch on.
var (
	// ErrNoPath is returned when a peer is not connected and either has no known address or does not respond at any.
	ErrNoPath = errors.New("no path to peer")
	// ErrClosed is returned by an endpoint after Close.
	ErrClosed = errors.New("endpoint is closed")
)

// An Endpoint is one node's network interface to the mesh. It dials peers and accepts their connections.
type Endpoint struct {
	id      record.NodeID
	cert    tls.Certificate
	cfg     Config
	tr      *quic.Transport
	tcp     *quic.Transport // QUIC transport over the TCP tunnels
	tunnels *tunnels
	punches punchTable
	metrics

	sending, receiving *throttle

	serving sync.WaitGroup // tracks connection and handler goroutines

	mu     sync.Mutex
	routes map[record.NodeID]peerRoute
	conns  map[peer][]*quic.Conn  // newest connection last
	slots  map[peer]chan struct{} // semaphores that limit concurrently served streams
	dials  map[peer]*pendingDial
	idle   map[peer][]idleStream // reusable streams, most recently used last
	serve  func(*quic.Conn)      // non-nil while Serve runs
	summon Summoner              // nil unless SetSummoner was called
	closed bool
}

type peer struct {
	id    record.NodeID
	proto string
}

// New returns an endpoint that authenticates with cert, which must hold an Ed25519 key. The endpoint takes ownership
// of conn and closes it, but does not read from it before Serve or the first Open. If conn is a UDP socket, peers
// that do not respond over UDP are tried over TCP.
func New(conn net.PacketConn, cert tls.Certificate, c Config) (*Endpoint, error) {
	id, err := idOfRaw(cert.Certificate)
	if err != nil {
		return nil, fmt.Errorf("new endpoint: %w", err)
	}
	reset, err := resetKey(cert)
	if err != nil {
		return nil, fmt.Errorf("new endpoint: %w", err)
	}
	disableBufferWarning()
	tunnels := newTunnels(conn.LocalAddr())
	e := &Endpoint{
		id: id, cert: cert, cfg: c.withDefaults(), tunnels: tunnels, tcp: &quic.Transport{Conn: tunnels},
		tr: &quic.Transport{
			Conn: conn, StatelessResetKey: reset, VerifySourceAddress: (&handshakeLimiter{}).overLimit,
		},
		routes: map[record.NodeID]peerRoute{id: {addrs: selfAddrs(conn.LocalAddr())}},
		conns:  map[peer][]*quic.Conn{}, slots: map[peer]chan struct{}{}, dials: map[peer]*pendingDial{},
		idle: map[peer][]idleStream{}, sending: newThrottle(), receiving: newThrottle(),
	}
	if e.metrics, err = newMetrics(e, c.Metrics); err != nil {
		return nil, fmt.Errorf("new endpoint: %w", err)
	}
	return e, nil
}

// selfAddrs returns the addresses at which the local machine can reach the socket. A wildcard address yields both
// loopback addresses, because either IPv4 or IPv6 may be disabled.
func selfAddrs(a net.Addr) []net.Addr {
	u, ok := a.(*net.UDPAddr)
	if !ok || !u.IP.IsUnspecified() {
		return []net.Addr{a}
	}
	return []net.Addr{
		&net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: u.Port}, &net.UDPAddr{IP: net.IPv6loopback, Port: u.Port},
	}
}

func quicConfig() *quic.Config {
	return &quic.Config{
		HandshakeIdleTimeout:  handshakeTimeout,
		MaxIdleTimeout:        idleTimeout,
		KeepAlivePeriod:       keepAlive,
		MaxIncomingStreams:    maxStreams,
		MaxIncomingUniStreams: -1,
		// Start with the smallest packet size that QUIC allows, since VPNs have an MTU of 1280 or less. Path MTU
		// discovery raises it later.
		InitialPacketSize: 1200,
		// These flow-control windows are large enough to saturate a 1 Gbit/s link with a round-trip time of 160 ms.
		// They are upper limits: a window grows only as fast as the application reads.
		MaxStreamReceiveWindow:     20 << 20,
		MaxConnectionReceiveWindow: 30 << 20,
	}
}

// ID returns the endpoint's node ID.
func (e *Endpoint) ID() record.NodeID { return e.id }

// Addr returns the address on which the endpoint listens.
func (e *Endpoint) Addr() net.Addr { return e.tr.Conn.LocalAddr() }

// A Host is a "host:port" address whose name is resolved at each dial.
type Host string

// Network implements net.Addr.
func (Host) Network() string { return "udp" }

// String implements net.Addr.
func (h Host) String() string { return string(h) }

// Learn adds a UDP address or Host at which the peer may be dialled. The last eight addresses of a peer are kept and
// tried from newest to oldest.
func (e *Endpoint) Learn(id record.NodeID, addr net.Addr) {
	e.mu.Lock()
	defer e.mu.Unlock()
	r := e.routes[id]
	r.addrs = moveToFront(addr, r.addrs)
	e.routes[id] = r
}

// moveToFront returns a list of at most maxAddrs addresses that starts with addr and does not repeat it.
func moveToFront(addr net.Addr, others []net.Addr) []net.Addr {
	list := []net.Addr{addr}
	for _, a := range others {
		if len(list) < maxAddrs && a.String() != addr.String() {
			list = append(list, a)
		}
	}
	return list
}

// LearnMesh adds addresses for the gateways and keepers of mesh m, and for all nodes in the given map. The latter
// (host:port, best first) are tried before the address in the mesh file.
func (e *Endpoint) LearnMesh(m record.Mesh, known map[record.NodeID][]string) {
	learn := func(id record.NodeID, addr string) {
		if addr != "" && id != e.id {
			e.Learn(id, Host(addr))
		}
	}
	for _, x := range slices.Concat(m.Gateways, m.Keepers) {
		learn(x.Key.ID(), x.Addr)
	}
	for id, addrs := range known {
		for _, addr := range slices.Backward(addrs) {
			learn(id, addr)
		}
	}
}

// Move replaces all known addresses of the peer with addr.
func (e *Endpoint) Move(id record.NodeID, addr net.Addr) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.routes[id] = peerRoute{addrs: []net.Addr{addr}}
}

// Open returns a stream to a peer. It reuses an idle stream or an existing connection if possible, and dials
// otherwise. The peer sees the stream only after the first Write.
//
// The stream supports the deadlines of a net.Conn. Close ends both directions and must not be called during a Write.
func (e *Endpoint) Open(ctx context.Context, to record.NodeID, proto string) (io.ReadWriteCloser, error) {
	if s, ok := e.takeIdleStream(peer{to, proto}); ok {
		return s, nil
	}
	s, err := e.open(ctx, peer{to, proto})
	if err != nil {
		return nil, fmt.Errorf("open stream to %s: %w", to.Short(), err)
	}
	e.opened.Inc()
	return s, nil
}

func (e *Endpoint) open(ctx context.Context, p peer) (io.ReadWriteCloser, error) {
	for tries := 0; ; tries++ {
		conn, err := e.conn(ctx, p)
		if err != nil {
			return nil, err
		}
		s, err := conn.OpenStreamSync(ctx)
		if err == nil {
			return outgoing{e.newStream(s, p, conn), e, p, conn}, nil
		}
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		e.removeConn(p, conn) // the connection has just died
		if tries == 1 {
			return nil, err
		}
	}
}

// Close closes all connections, notifying the peers, and closes the socket. It waits for Serve's goroutines to
// return, so a handler must not call it.
func (e *Endpoint) Close() error {
	err := e.shutdown()
	e.serving.Wait()
	return err
}

func (e *Endpoint) shutdown() error {
	e.mu.Lock()
	closed := e.closed
	e.closed = true
	var conns []*quic.Conn
	for _, list := range e.conns {
		conns = append(conns, list...)
	}
	e.mu.Unlock()
	if closed {
		return nil
	}
	for _, conn := range conns {
		_ = conn.CloseWithError(0, "node stops") // an error means the connection was already closed
	}
	err := errors.Join(e.tr.Close(), e.tr.Conn.Close(), e.tcp.Close(), e.tunnels.Close())
	for _, l := range e.cfg.TCP {
		err = errors.Join(err, l.Close())
	}
	return err
}
