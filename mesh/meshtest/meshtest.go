// Package meshtest runs a whole mesh inside one test: real nodes, real QUIC over a simulated network, in-process
// workers and in-memory ledgers. In a synctest bubble time is virtual, so long timeouts elapse instantly.
//
// Only tests import it. Use a Mesh from the test's goroutine.
package meshtest

import (
	"bytes"
	"cmp"
	"context"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/quic-go/quic-go/testutils/simnet"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/internal/gossip"
	"idlemesh/mesh/node"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// A Mesh is a test mesh with one node that is both gateway and keeper, some providers, and optionally more keepers.
// The tenant's key is also the key that issues credits (the mint).
type Mesh struct {
	File    record.Signed[record.Mesh]
	Tenant  identity.Key
	Gate    *Node
	Sellers []*Node
	Keepers []*Node // keepers and gateways other than Gate

	t        *testing.T
	net      fabric
	tampered bool // a node has workers of the test's own, which may give wrong results
}

// A Node is a running or stopped member of a Mesh.
type Node struct {
	Key identity.Key
	// Config is the configuration that Start uses. Change it only while the node is stopped.
	Config node.Config
	// Delay is the network latency to the node. Zero means 5 ms.
	Delay time.Duration
	*node.Node

	mesh *Mesh
	addr *net.UDPAddr
	stop func()
	disk disk
}

// New starts a mesh with the given provider nodes, and fills in their roles and directories. The mesh is stopped when
// the test ends.
func New(t *testing.T, sellers ...*Node) *Mesh {
	t.Helper()
	return NewQuorum(t, 1, sellers...)
}

// NewQuorum starts a mesh with the given number of keepers, one of which is also the gateway.
func NewQuorum(t *testing.T, keepers int, sellers ...*Node) *Mesh {
	t.Helper()
	return NewLayout(t, Layout{Keepers: keepers, Gateways: 1}, sellers...)
}

// NewGateways starts a mesh with three keepers. The gateways parameter says how many of them are also gateways.
func NewGateways(t *testing.T, gateways int, sellers ...*Node) *Mesh {
	t.Helper()
	return NewLayout(t, Layout{Keepers: 3, Gateways: gateways}, sellers...)
}

// A Layout says which nodes a mesh has besides its providers.
type Layout struct {
	Keepers, Gateways int
	// Separate gives each gateway its own node. Otherwise the first keepers are also gateways.
	Separate bool
	// Level is the feature level in the mesh file, and zero means the latest. The keepers raise a retired one.
	Level record.Level
	// Params, if not nil, changes the mesh's parameters, which otherwise set no fee, holdback or rent.
	Params func(*record.Params)
	// Configure, if not nil, changes each gateway and keeper before its first start.
	Configure func(*Node)
}

// NewLayout starts a mesh with the given layout.
func NewLayout(t *testing.T, l Layout, sellers ...*Node) *Mesh {
	t.Helper()
	m := &Mesh{t: t, Tenant: NewKey(t), Sellers: sellers}
	// Virtual time stops when the test ends, so every goroutine must have returned by then.
	t.Cleanup(func() { time.Sleep(gossip.ShutdownLag) })
	firstKeeper := 0
	if l.Separate {
		firstKeeper = l.Gateways
	}
	var nodes []*Node
	for i := range max(firstKeeper+l.Keepers, l.Gateways) {
		n := &Node{Key: NewKey(t)}
		n.Config.Gateway, n.Config.Keeper = i < l.Gateways, i >= firstKeeper && i < firstKeeper+l.Keepers
		n.Config.Ledger.FS = diskFS{vfs.NewMem(), &n.disk}
		nodes = append(nodes, n)
	}
	m.Gate, m.Keepers = nodes[0], nodes[1:]
	m.sign(l)
	for _, n := range nodes {
		if l.Configure != nil {
			l.Configure(n)
		}
		m.prepare(n)
	}
	for _, n := range nodes {
		m.begin(n)
	}
	for _, s := range sellers {
		s.Key, s.Config.Provider = NewKey(t), true
		m.Add(s)
	}
	return m
}

// The sign method creates the mesh file. It sets a high price for guest work, so that even a short task has a
// measurable cost.
func (m *Mesh) sign(l Layout) {
	m.t.Helper()
	f, err := node.Solo(m.Gate.Key, m.Tenant.PublicKey(), time.Now())
	if err != nil {
		m.t.Fatal(err)
	}
	f.Value.Params.GuestDiv, f.Value.Params.Reserve = 1, Price
	f.Value.Keepers, f.Value.Gateways, f.Value.Level = nil, nil, cmp.Or(l.Level, record.LatestLevel)
	if l.Params != nil {
		l.Params(&f.Value.Params)
	}
	for _, n := range m.Members() {
		if n.Config.Keeper {
			f.Value.Keepers = append(f.Value.Keepers, record.Member{Key: n.Key.PublicKey()})
		}
		if n.Config.Gateway {
			f.Value.Gateways = append(f.Value.Gateways, record.Member{Key: n.Key.PublicKey()})
		}
	}
	f.Value.Quorum = uint8(len(f.Value.Keepers)/2 + 1)
	if m.File, err = record.Sign(m.Gate.Key, f.Value); err != nil {
		m.t.Fatal(err)
	}
}

// Members returns the mesh's gateways and keepers, gateways first.
func (m *Mesh) Members() []*Node { return append([]*Node{m.Gate}, m.Keepers...) }

// Price is the test mesh's maximum price per hour of reference-GPU work. At this price, one millisecond of guest
// execution costs up to 277 µcredits.
const Price = 1000 * record.Credit

// Tamper restarts a node with other workers. From then on, Verify accepts failed checks.
func (n *Node) Tamper(start sandbox.StartFunc) {
	n.Stop()
	n.Config.Workers.Start, n.mesh.tampered = start, true
	n.Start()
}

// Seller returns the provider with the given ID.
func (m *Mesh) Seller(id record.NodeID) *Node {
	m.t.Helper()
	for _, s := range m.Sellers {
		if s.Key.ID() == id {
			return s
		}
	}
	m.t.Fatalf("%s is not a provider here", id.Short())
	return nil
}

// NewKey returns a fresh key.
func NewKey(t testing.TB) identity.Key {
	t.Helper()
	k, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// Add starts one more node.
func (m *Mesh) Add(n *Node) {
	m.t.Helper()
	m.prepare(n)
	m.begin(n)
}

func (m *Mesh) prepare(n *Node) {
	m.t.Helper()
	n.mesh, n.addr, n.Delay = m, m.net.addr(), cmp.Or(n.Delay, 5*time.Millisecond)
	n.Config.Dir, n.Config.FreeSpace = m.t.TempDir(), n.disk.freeSpace
	n.Config.Quota = cmp.Or(n.Config.Quota, 5<<30) // The default would depend on this machine's disk.
	if n.Config.Workers.Start == nil {
		n.Config.Workers.Start = worker.InProcess
	} else {
		m.tampered = true
	}
	n.Config.Workers.Device = cmp.Or(n.Config.Workers.Device, "sim:rtx4090")
	n.Config.Log = slog.New(slog.NewTextHandler(logWriter{m.t}, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func (m *Mesh) begin(n *Node) {
	n.Start()
	m.t.Cleanup(n.Stop)
}

type logWriter struct{ *testing.T }

func (w logWriter) Write(b []byte) (int, error) {
	w.Log(string(bytes.TrimSpace(b)))
	return len(b), nil
}

// Start starts the node. A restarted node keeps its files and its address.
func (n *Node) Start() {
	m := n.mesh
	m.t.Helper()
	n.Config.Packets = m.net.socket(m.t, n.addr, n.Delay)
	n.Config.Addrs = m.addrs()
	var err error
	if n.Node, err = node.Open(n.Key, m.File, n.Config); err != nil {
		m.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() {
		defer close(done)
		done <- n.Run(ctx)
	}()
	n.stop = func() { // A second caller waits on the channel, because a mutex would keep virtual time from passing.
		cancel()
		if err := <-done; err != nil {
			m.t.Error(err)
		}
	}
}

// Stop stops the node and waits for it. To simulate a crash, call Cut first, so that peers get no shutdown messages.
func (n *Node) Stop() { n.stop() }

// Crash stops the node without telling its peers.
func (n *Node) Crash() {
	n.Cut(true)
	n.Stop()
}

// Restart starts a node that has crashed.
func (n *Node) Restart() {
	n.Cut(false)
	n.Start()
}

// Cut takes the node off the network, or puts it back.
func (n *Node) Cut(cut bool) { n.mesh.net.cutOff(n.addr, cut) }

func (m *Mesh) addrs() map[record.NodeID]string {
	all := map[record.NodeID]string{m.Gate.Key.ID(): m.Gate.addr.String()}
	for _, k := range m.Keepers {
		all[k.Key.ID()] = k.addr.String()
	}
	return all
}

// FundedClient deposits 5,000 credits for the tenant, waits for the providers to advertise, and returns the tenant's
// client.
func (m *Mesh) FundedClient() *client.Client {
	m.t.Helper()
	c := m.Client(m.Tenant)
	if _, err := c.Deposit(m.t.Context(), c.ID(), 5*Price, "test"); err != nil {
		m.t.Fatal(err)
	}
	time.Sleep(time.Second)
	return c
}

// Verify stops every keeper and verifies its ledger by replaying the entries.
func (m *Mesh) Verify() {
	m.t.Helper()
	for _, k := range m.Members() {
		k.Stop()
		if k.Config.Keeper {
			m.verify(k.Config)
		}
	}
}

func (m *Mesh) verify(c node.Config) {
	m.t.Helper()
	l, err := ledger.OpenReadOnly(filepath.Join(c.Dir, "ledger"), m.File, ledger.Config{FS: c.Ledger.FS, Log: c.Log})
	if err != nil {
		m.t.Fatal(err)
	}
	defer l.Close()
	if _, err := l.Verify(m.t.Context(), nil); err != nil {
		m.t.Errorf("verify: %v", err)
	}
	for row, err := range l.Query(m.t.Context(), ledger.Query{Kind: record.TypeCheck}) {
		e, errOpen := record.OpenEntry(row.Entry)
		if err = cmp.Or(err, errOpen); err != nil {
			m.t.Fatal(err)
		}
		c := e.Value.Check
		crashed := c.Result == record.CheckUnproven && c.Recheck
		if c.Result.Rejects() && !crashed && !m.tampered {
			m.t.Errorf("every node is honest, but entry %d has the result %v", row.Index, c.Result)
		}
	}
}

// Client returns a client for key that knows the addresses of the gateway and of the given nodes. It is closed when
// the test ends.
func (m *Mesh) Client(key identity.Key, nodes ...*Node) *client.Client {
	m.t.Helper()
	return m.dial(key, record.NodeID{}, nodes)
}

// ClientOf returns a client of the tenant that submits jobs to the given gateway.
func (m *Mesh) ClientOf(gateway *Node) *client.Client {
	m.t.Helper()
	return m.dial(m.Tenant, gateway.Key.ID(), nil)
}

func (m *Mesh) dial(key identity.Key, gateway record.NodeID, nodes []*Node) *client.Client {
	m.t.Helper()
	addrs := m.addrs()
	for _, n := range nodes {
		addrs[n.Key.ID()] = n.addr.String()
	}
	c, err := client.Dial(m.t.Context(), key, m.File,
		client.Config{Gateway: gateway, Packets: m.net.socket(m.t, m.net.addr(), 5*time.Millisecond), Addrs: addrs})
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { c.Close() })
	return c
}

// A fabric is a simulated network from which nodes can be disconnected.
type fabric struct {
	simnet.PerfectRouter
	mu   sync.RWMutex // read-locked while a packet is being routed
	last byte
	cut  map[string]bool
	pass func(Packet) bool                          // see Mesh.Filter
	lag  atomic.Pointer[func(Packet) time.Duration] // see Mesh.Latency
}

// SendPacket implements simnet.Router. Packets to unknown addresses are silently dropped.
func (f *fabric) SendPacket(p simnet.Packet) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if !f.cut[p.From.String()] && !f.cut[p.To.String()] && f.passes(p) {
		_ = f.PerfectRouter.SendPacket(p)
	}
	return nil
}

func (f *fabric) cutOff(a net.Addr, cut bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.cut == nil {
		f.cut = map[string]bool{}
	}
	f.cut[a.String()] = cut
}

func (f *fabric) addr() *net.UDPAddr {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.last++
	return &net.UDPAddr{IP: net.IPv4(10, 0, 0, f.last).To4(), Port: 4433}
}

func (f *fabric) socket(t *testing.T, a *net.UDPAddr, delay time.Duration) net.PacketConn {
	t.Helper()
	n := &simnet.Simnet{Router: f}
	t.Cleanup(func() { n.Close() })
	return n.NewEndpoint(a, simnet.NodeBiDiLinkSettings{LatencyFunc: f.latency(delay)})
}
