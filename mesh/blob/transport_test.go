package blob_test

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go/testutils/simnet"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/transport"
)

// A wan is a simulated network with a 160 ms round trip and 2 % packet loss in each direction.
type wan struct{ simnet.PerfectRouter }

func (w *wan) SendPacket(p simnet.Packet) error {
	if rand.IntN(100) < 2 {
		return nil
	}
	return w.PerfectRouter.SendPacket(p)
}

func distantStores(
	t testing.TB, path simnet.Router, opener func(*transport.Endpoint) blob.Opener,
) (here, there *blob.Store, to record.NodeID) {
	n := &simnet.Simnet{Router: path}
	socket := func(host byte) net.PacketConn {
		return n.NewEndpoint(&net.UDPAddr{IP: net.IPv4(10, 0, 0, host).To4(), Port: 7},
			simnet.NodeBiDiLinkSettings{Latency: 80 * time.Millisecond})
	}
	one, two := socket(1), socket(2)
	t.Cleanup(func() { n.Close() })
	here, a := nodeOn(t, one, "", opener)
	there, b := nodeOn(t, two, "", opener)
	a.Learn(b.ID(), b.Addr())
	return here, there, b.ID()
}

type laneCounter struct {
	*transport.Endpoint
	n *atomic.Int64
}

func (c laneCounter) OpenLane(ctx context.Context, to record.NodeID) (io.ReadWriteCloser, error) {
	c.n.Add(1)
	return c.Endpoint.OpenLane(ctx, to)
}

// A slowLink drops packets that would queue for more than 300 ms.
type slowLink struct {
	simnet.PerfectRouter
	rate int // bytes per second
	mu   sync.Mutex
	free time.Time
}

func (n *slowLink) SendPacket(p simnet.Packet) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if wait := max(time.Until(n.free), 0); wait < 300*time.Millisecond {
		n.free = time.Now().Add(wait + time.Duration(len(p.Data))*time.Second/time.Duration(n.rate))
		time.AfterFunc(time.Until(n.free), func() { n.PerfectRouter.SendPacket(p) })
	}
	return nil
}

func TestSlowLinkGetsNoLanes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lanes atomic.Int64
		here, there, to := distantStores(t, &slowLink{rate: 8000}, func(e *transport.Endpoint) blob.Opener {
			return laneCounter{e, &lanes}
		})
		if err := here.Fetch(t.Context(), put(t, there, content(2e6, 1)), 2e6, nil, to); err != nil ||
			lanes.Load() > 0 {
			t.Errorf("Fetch = %v with %d lanes", err, lanes.Load())
		}
	})
}

// BenchmarkLossyPath pushes a blob over a lossy WAN in real time, including the handshake.
func BenchmarkLossyPath(b *testing.B) {
	for name, tc := range map[string]struct {
		opener func(*transport.Endpoint) blob.Opener
		size   int
	}{"lanes": {allTransports, 20e6}, "one": {streamOnly, 2e6}} {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(tc.size))
			for b.Loop() {
				here, _, to := distantStores(b, &wan{}, tc.opener)
				if err := here.Push(b.Context(), put(b, here, content(tc.size, 1)), to, nil); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkStateOverDistance fetches the tensors of four layers of BERT-base in real time, at 100 Mbit/s and with a
// round trip of 160 ms. The yardstick is one blob of the same size.
func BenchmarkStateOverDistance(b *testing.B) {
	const row, square = 4 * 768, 4 * 768 * 768
	layer := append(slices.Repeat([]int{row}, 9), 4*row, square, square, square, square, 4*square, 4*square)
	tensors, total := slices.Repeat(layer, 4), 0
	for _, size := range tensors {
		total += size
	}
	for _, tc := range []struct {
		name    string
		sizes   []int
		perCall int
	}{{"one blob", []int{total}, 1}, {"together", tensors, len(tensors)}, {"one by one", tensors, 1}} {
		b.Run(tc.name, func(b *testing.B) {
			b.SetBytes(int64(total))
			for b.Loop() {
				b.StopTimer()
				here, there, from := distantStores(b, &slowLink{rate: 100e6 / 8}, allTransports)
				blobs, _ := putSizes(b, there, tc.sizes...)
				b.StartTimer()
				for some := range slices.Chunk(blobs, tc.perCall) {
					if err := here.FetchAll(b.Context(), some, nil, from); err != nil {
						b.Fatal(err)
					}
				}
			}
		})
	}
}

// A meter counts the bytes sent over QUIC streams.
type meter struct {
	*transport.Endpoint
	sent *atomic.Int64
}

type metered struct {
	io.ReadWriteCloser
	sent *atomic.Int64
}

func (m meter) Open(ctx context.Context, to record.NodeID, proto string) (io.ReadWriteCloser, error) {
	s, err := m.Endpoint.Open(ctx, to, proto)
	return metered{s, m.sent}, err
}

// RTT always reports zero, so that a loaded test machine does not trigger striping.
func (meter) RTT(record.NodeID) (time.Duration, bool) { return 0, true }

func (m metered) Write(b []byte) (int, error) {
	m.sent.Add(int64(len(b)))
	return m.ReadWriteCloser.Write(b)
}

func TestLocalPeersBypassNetwork(t *testing.T) {
	for name, peer := range map[string]func(*transport.Endpoint) blob.Opener{
		"shares": allTransports, "refuses": streamOnly,
	} {
		t.Run(name, func(t *testing.T) {
			if name == "shares" && runtime.GOOS == "windows" {
				t.Skip("stores share no files on Windows")
			}
			var sent atomic.Int64
			dirs := []string{t.TempDir(), t.TempDir()}
			here, a := node(t, dirs[0], func(e *transport.Endpoint) blob.Opener { return meter{e, &sent} })
			there, b := node(t, dirs[1], peer)
			a.Learn(b.ID(), b.Addr())
			want := content(3<<20+1, 1)
			ref := put(t, here, want)
			if err := here.Push(t.Context(), ref, b.ID(), nil); err != nil ||
				(sent.Load() < 1000) != (name == "shares") {
				t.Errorf("Push = %v with %d bytes over the network", err, sent.Load())
			}
			wantBlob(t, there, ref, want)
			ref = put(t, there, want[1:])
			if err := here.Fetch(t.Context(), ref, 3<<20, nil, b.ID()); err != nil {
				t.Fatal(err)
			}
			wantBlob(t, here, ref, want[1:])
			x, _ := os.Stat(filepath.Join(dirs[0], "large", ref.String()[:2], ref.String()))
			y, _ := os.Stat(filepath.Join(dirs[1], "large", ref.String()[:2], ref.String()))
			if os.SameFile(x, y) != (name == "shares" && runtime.GOOS != "windows") {
				t.Errorf("os.SameFile of the two stores' blob files = %v", os.SameFile(x, y))
			}
		})
	}
}
