package meshtest

import (
	"net"
	"slices"
	"time"

	"github.com/quic-go/quic-go/testutils/simnet"

	"idlemesh/mesh/identity"
	"idlemesh/mesh/transport"
)

// A Packet describes a packet on the simulated network.
type Packet struct {
	From, To net.Addr
	Data     []byte
}

// Filter makes the network drop each packet for which pass returns false. The function must be safe for concurrent
// use. Nil passes all packets.
func (m *Mesh) Filter(pass func(Packet) bool) {
	m.net.mu.Lock()
	defer m.net.mu.Unlock()
	m.net.pass = pass
}

func (f *fabric) passes(p simnet.Packet) bool {
	return f.pass == nil || f.pass(Packet{p.From, p.To, p.Data})
}

// Latency makes each packet take as long as delay says, instead of the Delay of its destination. The function must be
// safe for concurrent use. A connection remembers its lowest round trip, so call Latency before the nodes connect.
func (m *Mesh) Latency(delay func(Packet) time.Duration) { m.net.lag.Store(&delay) }

func (f *fabric) latency(fallback time.Duration) func(simnet.Packet) time.Duration {
	return func(p simnet.Packet) time.Duration {
		if delay := f.lag.Load(); delay != nil {
			return (*delay)(Packet{p.From, p.To, p.Data})
		}
		return fallback
	}
}

// Endpoint returns a bare endpoint for key that knows the address of every node, for tests that send RPCs themselves.
// It is closed when the test ends.
func (m *Mesh) Endpoint(key identity.Key) *transport.Endpoint {
	m.t.Helper()
	cert, err := key.Certificate()
	if err != nil {
		m.t.Fatal(err)
	}
	e, err := transport.New(m.net.socket(m.t, m.net.addr(), 5*time.Millisecond), cert, transport.Config{})
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { e.Close() })
	for _, n := range slices.Concat([]*Node{m.Gate}, m.Keepers, m.Sellers) {
		e.Learn(n.Key.ID(), n.addr)
	}
	return e
}
