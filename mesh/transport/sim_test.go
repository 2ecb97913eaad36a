package transport_test

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go/testutils/simnet"

	"idlemesh/ledger/record"
	"idlemesh/mesh/transport"
)

// A partitionRouter is a simulated network that can be partitioned.
type partitionRouter struct {
	simnet.PerfectRouter
	partitioned atomic.Bool
}

func (f *partitionRouter) SendPacket(p simnet.Packet) error {
	if f.partitioned.Load() {
		return nil // drop the packet
	}
	_ = f.PerfectRouter.SendPacket(p) // packets to unknown addresses are dropped
	return nil
}

// inSim runs the test function in virtual time on a simulated network with a 20 ms round trip between sockets.
func inSim(t *testing.T, test func(t *testing.T, f *partitionRouter, socket func(host byte) net.PacketConn)) {
	synctest.Test(t, func(t *testing.T) {
		f := &partitionRouter{}
		n := &simnet.Simnet{Router: f}
		t.Cleanup(func() { n.Close() })
		test(t, f, func(host byte) net.PacketConn {
			return n.NewEndpoint(&net.UDPAddr{IP: net.IPv4(10, 0, 0, host).To4(), Port: 7},
				simnet.NodeBiDiLinkSettings{Latency: 10 * time.Millisecond})
		})
	})
}

// ask sends one request of 60 bytes and waits for its answer.
func ask(ctx context.Context, from *transport.Endpoint, to record.NodeID) error {
	s, err := from.Open(ctx, to, transport.Control)
	if err != nil {
		return err
	}
	defer s.Close()
	if _, err := s.Write(append([]byte("hello"), make([]byte, 55)...)); err != nil {
		return err
	}
	_, err = io.ReadFull(s, make([]byte, 5))
	return err
}

func TestPartitionHeals(t *testing.T) {
	inSim(t, func(t *testing.T, f *partitionRouter, socket func(byte) net.PacketConn) {
		gateway, stop := serve(t, socket(1), certificate(t), transport.Config{}, echoHandlers)
		defer stop()
		provider, stop := serve(t, socket(2), certificate(t), transport.Config{}, echoHandlers)
		defer stop()
		provider.Learn(gateway.ID(), gateway.Addr())
		if err := ask(t.Context(), provider, gateway.ID()); err != nil {
			t.Fatal(err)
		}
		if rtt, ok := provider.RTT(gateway.ID()); !ok || rtt != 20*time.Millisecond {
			t.Errorf("round trip = %v, want 20ms", rtt)
		}
		f.partitioned.Store(true)
		start := time.Now()
		s, err := provider.Open(t.Context(), gateway.ID(), transport.Control)
		if err != nil {
			t.Fatal(err)
		}
		s.Write([]byte("lost"))
		if _, err := s.Read(make([]byte, 1)); err == nil || time.Since(start) > 31*time.Second {
			t.Errorf("a dead path is noticed after %v: %v", time.Since(start), err)
		}
		start = time.Now()
		if err := ask(t.Context(), provider, gateway.ID()); !errors.Is(err, transport.ErrNoPath) ||
			time.Since(start) > 5*time.Second {
			t.Errorf("Open in a partition = %v after %v", err, time.Since(start))
		}
		if len(provider.Peers()) != 0 {
			t.Errorf("peers in a partition: %v", provider.Peers())
		}
		f.partitioned.Store(false)
		if err := ask(t.Context(), provider, gateway.ID()); err != nil {
			t.Errorf("after the partition: %v", err)
		}
		if err := ask(t.Context(), gateway, provider.ID()); err != nil {
			t.Errorf("back over the new connection: %v", err)
		}
	})
}

// TestStatelessResetAfterCrash restarts a node without closing its connections. Its peer must reconnect within a
// second.
func TestStatelessResetAfterCrash(t *testing.T) {
	inSim(t, func(t *testing.T, f *partitionRouter, socket func(byte) net.PacketConn) {
		cert := certificate(t)
		gateway, stop := serve(t, socket(1), cert, transport.Config{}, echoHandlers)
		provider, stopHome := serve(t, socket(2), certificate(t), transport.Config{}, echoHandlers)
		defer stopHome()
		gateID := gateway.ID()
		provider.Learn(gateID, gateway.Addr())
		if err := ask(t.Context(), provider, gateID); err != nil {
			t.Fatal(err)
		}
		f.partitioned.Store(true) // drop the packets that would announce the shutdown
		stop()
		f.partitioned.Store(false)
		_, stop = serve(t, socket(1), cert, transport.Config{}, echoHandlers)
		defer stop()
		start := time.Now()
		if err := ask(t.Context(), provider, gateID); err == nil {
			t.Error("the old connection still works")
		}
		if err := ask(t.Context(), provider, gateID); err != nil {
			t.Errorf("after the crash: %v", err)
		}
		if d := time.Since(start); d > time.Second {
			t.Errorf("reconnecting after a crash took %v, want at most 1s", d)
		}
	})
}

// TestOneAddressOfManyAnswers puts the working address behind seven unresponsive ones.
func TestOneAddressOfManyAnswers(t *testing.T) {
	inSim(t, func(t *testing.T, f *partitionRouter, socket func(byte) net.PacketConn) {
		gateway, stop := serve(t, socket(1), certificate(t), transport.Config{}, echoHandlers)
		defer stop()
		provider, stop := serve(t, socket(2), certificate(t), transport.Config{}, echoHandlers)
		defer stop()
		provider.Learn(gateway.ID(), transport.Host("10.0.0.1:7"))
		for i := range 7 {
			provider.Learn(gateway.ID(), &net.UDPAddr{IP: net.IPv4(10, 0, 0, 100+byte(i)).To4(), Port: 7})
		}
		start := time.Now()
		if err := ask(t.Context(), provider, gateway.ID()); err != nil || time.Since(start) > 2*time.Second {
			t.Errorf("Open = %v after %v", err, time.Since(start))
		}
	})
}
