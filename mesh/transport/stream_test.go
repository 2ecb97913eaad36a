package transport_test

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/transport"
)

// countingEchoHandlers counts incoming streams in n and echoes their data five bytes at a time.
func countingEchoHandlers(n *atomic.Int32) map[string]transport.Handler {
	return map[string]transport.Handler{transport.Control: func(_ context.Context, _ record.NodeID, s io.ReadWriteCloser) {
		defer s.Close()
		n.Add(1)
		for {
			if _, err := io.CopyN(s, s, 5); err != nil {
				return
			}
		}
	}}
}

// exchange performs one echo and returns the stream to the idle pool.
func exchange(t *testing.T, from *transport.Endpoint, to record.NodeID) {
	t.Helper()
	s := begin(t, from, to)
	s.(interface{ Keep() }).Keep()
}

func begin(t *testing.T, from *transport.Endpoint, to record.NodeID) io.ReadWriteCloser {
	t.Helper()
	s, err := from.Open(t.Context(), to, transport.Control)
	if err != nil {
		t.Fatal(err)
	}
	io.WriteString(s, "hello")
	if _, err := io.ReadFull(s, make([]byte, 5)); err != nil {
		t.Fatal(err)
	}
	return s
}

// TestIdleStreamsAreReused checks that Open reuses an idle stream unless it is too old or the peer has restarted, and
// that the idle pool is bounded.
func TestIdleStreamsAreReused(t *testing.T) {
	inSim(t, func(t *testing.T, f *partitionRouter, socket func(byte) net.PacketConn) {
		var n atomic.Int32
		served := func(want int32, when string) {
			t.Helper()
			if got := n.Swap(0); got != want {
				t.Errorf("%s: %d new streams, want %d", when, got, want)
			}
		}
		cert := certificate(t)
		gateway, stop := serve(t, socket(1), cert, transport.Config{}, countingEchoHandlers(&n))
		provider, halt := serve(t, socket(2), certificate(t), transport.Config{}, countingEchoHandlers(&n))
		defer halt()
		provider.Learn(gateway.ID(), gateway.Addr())
		for range 10 {
			exchange(t, provider, gateway.ID())
		}
		served(1, "one after the other")
		var open []io.ReadWriteCloser
		for range 40 {
			open = append(open, begin(t, provider, gateway.ID()))
		}
		for _, s := range open {
			s.(interface{ Keep() }).Keep()
		}
		served(39, "side by side")
		for range 40 {
			begin(t, provider, gateway.ID())
		}
		served(8, "again")
		exchange(t, provider, gateway.ID())
		time.Sleep(time.Minute)
		served(1, "one more")
		exchange(t, provider, gateway.ID())
		served(1, "a minute later")
		stop()
		time.Sleep(time.Second) // let the connection close reach the client
		gateway, stop = serve(t, socket(3), cert, transport.Config{}, countingEchoHandlers(&n))
		defer stop()
		provider.Learn(gateway.ID(), gateway.Addr())
		exchange(t, provider, gateway.ID())
		served(1, "after a restart")
	})
}
