package transport_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go/testutils/simnet"

	"idlemesh/ledger/record"
	"idlemesh/mesh/transport"
)

// A nat translates the packets of one host. It lets a packet in only from an address that the host has sent to.
type nat struct {
	host      *net.UDPAddr
	symmetric bool           // Each destination gets its own public port.
	ports     map[string]int // public port by destination
}

// A natRouter is a simulated network in which the hosts 10.0.0.N may be behind NATs at 192.0.2.N.
type natRouter struct {
	simnet.PerfectRouter
	mu   sync.Mutex
	nats map[byte]*nat
}

func (r *natRouter) SendPacket(p simnet.Packet) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	from, to := p.From.(*net.UDPAddr), p.To.(*net.UDPAddr)
	if n := r.nats[from.IP[3]]; n != nil {
		if n.ports[to.String()] == 0 {
			n.ports[to.String()] = 5000
			if n.symmetric {
				n.ports[to.String()] += len(n.ports)
			}
		}
		p.From = &net.UDPAddr{IP: net.IP{192, 0, 2, from.IP[3]}, Port: n.ports[to.String()]}
	}
	if n := r.nats[to.IP[3]]; n != nil {
		if to.IP[0] != 192 || n.ports[p.From.String()] != to.Port {
			return nil
		}
		p.To = n.host
	}
	_ = r.PerfectRouter.SendPacket(p) // Packets to unknown addresses are dropped.
	return nil
}

var linkHandlers = map[string]transport.Handler{
	transport.Control: echoHandlers[transport.Control],
	transport.Direct: func(_ context.Context, _ record.NodeID, s io.ReadWriteCloser) {
		defer s.Close()
		io.CopyN(s, s, int64(len(secret)))
	},
}

const secret = "a request that only the provider may read"

// natHosts starts one endpoint for each kind of network: "open", "nat" or "symmetric".
func natHosts(t *testing.T, kinds ...string) (hosts []*transport.Endpoint) {
	r := &natRouter{nats: map[byte]*nat{}}
	network := &simnet.Simnet{Router: r}
	var sockets []net.PacketConn
	for i, kind := range kinds {
		addr := &net.UDPAddr{IP: net.IP{10, 0, 0, byte(i)}, Port: 4433}
		if kind != "open" {
			r.nats[byte(i)] = &nat{addr, kind == "symmetric", map[string]int{}}
		}
		link := simnet.NodeBiDiLinkSettings{Latency: 10 * time.Millisecond}
		sockets = append(sockets, network.NewEndpoint(addr, link))
	}
	t.Cleanup(func() { network.Close() })
	for _, s := range sockets {
		c := transport.Config{Protocols: []string{transport.Control, transport.Direct}}
		e, stop := serve(t, s, certificate(t), c, linkHandlers)
		t.Cleanup(stop)
		hosts = append(hosts, e)
	}
	return hosts
}

func echoOver(t *testing.T, l *transport.Link) {
	t.Helper()
	s, err := l.Open(t.Context(), record.NodeID{}, "")
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	io.WriteString(s, secret)
	if b, err := io.ReadAll(s); string(b) != secret {
		t.Errorf("echo = %q, %v", b, err)
	}
}

func TestHolePunching(t *testing.T) {
	for _, tc := range []struct {
		tenant, provider string
		direct           bool
	}{
		{"open", "open", true}, {"open", "nat", true}, {"open", "symmetric", true},
		{"nat", "open", true}, {"nat", "nat", true}, {"nat", "symmetric", false},
		{"symmetric", "open", true}, {"symmetric", "nat", false}, {"symmetric", "symmetric", false},
	} {
		t.Run(tc.tenant+" to "+tc.provider, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hosts := natHosts(t, "open", tc.tenant, tc.provider)
				gateway, tenant, provider := hosts[0], hosts[1], hosts[2]
				for _, e := range hosts[1:] {
					e.Learn(gateway.ID(), gateway.Addr())
					echo(t, e, gateway.ID())
				}
				var punching sync.WaitGroup
				defer punching.Wait()
				link, err := tenant.DialDirect(t.Context(), provider.ID(),
					func(ctx context.Context, token transport.PunchToken, _ []string) ([]string, error) {
						seen := netip.MustParseAddrPort(gateway.RemoteAddr(tenant.ID()).String())
						punching.Go(func() { provider.Punch(ctx, token, []netip.AddrPort{seen}) })
						return append(provider.Candidates(), gateway.RemoteAddr(provider.ID()).String()), nil
					})
				if tc.direct != (err == nil) || err != nil && !errors.Is(err, transport.ErrNoPath) {
					t.Fatalf("DialDirect = %v", err)
				}
				if tc.direct {
					echoOver(t, link)
				}
			})
		})
	}
}

// A wiretap records what is read from a connection.
type wiretap struct {
	net.Conn
	seen *bytes.Buffer
}

func (w wiretap) Read(b []byte) (int, error) { return io.TeeReader(w.Conn, w.seen).Read(b) }

func TestRelayIsEncryptedAndAuthenticated(t *testing.T) {
	for _, impostor := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			hosts := natHosts(t, "symmetric", "symmetric")
			tenant, provider := hosts[0], hosts[1]
			tenantEnd, a := net.Pipe()
			providerEnd, b := net.Pipe()
			ctx, cancel := context.WithCancel(t.Context())
			var running sync.WaitGroup
			var seen bytes.Buffer
			running.Go(func() { transport.Splice(ctx, wiretap{a, &seen}, b, func(int) bool { return true }) })
			running.Go(func() { provider.AcceptRelay(ctx, transport.Relay{Stream: providerEnd, Why: "a test"}) })
			want := provider.ID()
			if impostor {
				want = record.NodeID{1}
			}
			link, err := tenant.DialRelay(ctx, want, transport.Relay{Stream: tenantEnd})
			if impostor == (err == nil) {
				t.Errorf("DialRelay with impostor=%v: %v", impostor, err)
			}
			if err == nil {
				echoOver(t, link)
				p := provider.Peers()
				if len(p) != 1 || p[0].ID != tenant.ID() || p[0].Path != "relay" || p[0].Why != "a test" {
					t.Errorf("the provider's peers are %+v", p)
				}
			}
			cancel()
			running.Wait()
			if seen.Len() == 0 || bytes.Contains(seen.Bytes(), []byte(secret)) {
				t.Errorf("the gateway saw %q", seen.Bytes())
			}
		})
	}
}

// A sender must never block on a relay, whether the receiver is stuck or the packets exceed the rate limit.
func TestSpliceDropsInsteadOfBlocking(t *testing.T) {
	for _, allow := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			sender, a := net.Pipe()
			receiver, b := net.Pipe()
			var running sync.WaitGroup
			running.Go(func() { transport.Splice(t.Context(), a, b, func(int) bool { return allow }) })
			packet := append([]byte{4, 0}, make([]byte, 1024)...)
			for range 2000 {
				sender.Write(packet)
			}
			receiver.SetReadDeadline(time.Now().Add(time.Second))
			n, err := io.Copy(io.Discard, receiver)
			if !errors.Is(err, os.ErrDeadlineExceeded) || allow != (n > 0) || n > int64(300*len(packet)) {
				t.Errorf("allow=%v: the receiver got %d bytes, %v", allow, n, err)
			}
			sender.Write([]byte{0xff, 0xff}) // An oversized packet ends the relay.
			running.Wait()
		})
	}
}
