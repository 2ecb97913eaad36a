package main

import (
	"bytes"
	"context"
	"errors"
	"log"
	"net"
	"os/signal"
	"reflect"
	"sync/atomic"
	"syscall"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/wire"
)

// These constants name the modified programs of TestCheatsOnClaims. See mainOrCheat.
const (
	inflatedMemory = "inflated-memory" // Its workers report a GPU with 80 GiB, and have 512 MiB.
	inflatedSpeed  = "inflated-speed"  // Its provider acknowledges requests to lower its speed, and ignores them.
	farGateway     = "far-gateway"     // Its gateway is honest, but its packets arrive 140 ms late.
)

// runModifiedNode replaces `meshctl node run` for inflatedSpeed and farGateway.
func runModifiedNode(name, home string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	key, err := identity.Open(localnode.NodeKeyFile(home))
	file, unreadable := localnode.ReadMesh(localnode.MeshFile(home))
	if err = errors.Join(err, unreadable); err != nil {
		return err
	}
	cfg := node.Config{Dir: localnode.NodeBase(home), Provider: name == inflatedSpeed, Gateway: name == farGateway}
	cfg.Workers.Device = "cpu"
	if cfg.Gateway {
		conn, err := net.ListenPacket("udp", file.Value.Gateways[1].Addr)
		if err != nil {
			return err
		}
		cfg.Packets = delayedConn{conn}
	}
	n, err := node.Open(key, file, cfg)
	if err != nil {
		return err
	}
	// Reflection reaches the handlers, so that the product needs no hook for cheating.
	mux := (*wire.Mux)(reflect.ValueOf(n).Elem().FieldByName("mux").Addr().UnsafePointer())
	wire.Handle(mux, wire.LimitSpeed, func(context.Context, wire.Caller, wire.SpeedLimit) (wire.Ack, error) {
		return wire.Ack{}, nil
	})
	log.Print("started") // The test waits for this word, which the real command logs too.
	return n.Run(ctx)
}

type delayedConn struct{ net.PacketConn }

func (c delayedConn) WriteTo(p []byte, to net.Addr) (int, error) {
	p = bytes.Clone(p)
	time.AfterFunc(140*time.Millisecond, func() { c.PacketConn.WriteTo(p, to) })
	return len(p), nil
}

// An overcommittedGPU computes correctly until its real memory runs out. From then on it only pretends to work.
type overcommittedGPU struct {
	device.Backend
	fakeBuffers atomic.Uint32
}

const (
	claimedMemory   = 80 << 30
	firstFakeBuffer = 1 << 30
)

func openOvercommitted(string, uint64) (*device.Device, error) {
	return device.New(&overcommittedGPU{Backend: cpu.New(512 << 20)}, claimedMemory), nil
}

func (g *overcommittedGPU) Info() kernel.Info {
	info := g.Backend.Info()
	info.Backend, info.VRAM = "opencl", claimedMemory
	return info
}

func (g *overcommittedGPU) Alloc(size uint64) (kernel.Buffer, error) {
	if b, err := g.Backend.Alloc(size); err == nil {
		return b, nil
	}
	return kernel.Buffer(firstFakeBuffer + g.fakeBuffers.Add(1)), nil
}

func (g *overcommittedGPU) Free(b kernel.Buffer) {
	if b < firstFakeBuffer {
		g.Backend.Free(b)
	}
}

func (g *overcommittedGPU) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	if g.fakeBuffers.Load() > 0 {
		return nil
	}
	return g.Backend.Launch(stop, cmds)
}
