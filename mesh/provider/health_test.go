package provider

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/envtest"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// A fakeGPU is what the workers of one device report.
type fakeGPU struct {
	absent, broken atomic.Bool
	isCPU          bool
	checks         atomic.Int32
	free           atomic.Uint64
}

func (g *fakeGPU) serve(c *frame.Conn) {
	if g.absent.Load() {
		return
	}
	info, _ := cbor.Marshal(kernel.Info{Model: "fake", Backend: "cuda", VRAM: 8 << 30})
	c.Send(frame.TypeHello, 0, frame.Hello{Device: info, VRAM: 8 << 30, Driver: !g.isCPU})
	for _, err := c.Receive(); err == nil; _, err = c.Receive() {
		end := frame.Measured{End: true, Free: g.free.Load()}
		g.checks.Add(1)
		if g.broken.Load() {
			end.Err = "error 999"
		}
		c.Send(frame.TypeMeasured, 0, end)
	}
}

// maintainGPUs returns a provider of the two GPUs, whose checks run until the test ends.
func maintainGPUs(t *testing.T, gpus *[2]fakeGPU) *Provider {
	start := func(context.Context) (*sandbox.Process, error) {
		agent, own := net.Pipe()
		done := make(chan struct{})
		go func() {
			defer close(done)
			c := frame.NewConn(own)
			defer c.Close()
			var s frame.Setup
			if f, err := c.Receive(); err == nil && f.Into(&s) == nil {
				gpus[s.Device[0]-'0'].serve(c)
			}
		}()
		return &sandbox.Process{Conn: agent, Kill: own.Close, Wait: func() error { <-done; return nil }}, nil
	}
	pool := sandbox.NewPool(sandbox.Config{Start: start, Devices: []string{"0", "1"}})
	p, err := New(Config{Key: envtest.NewKey(t), Pool: pool, Policy: policy.Policy{Slots: 1}})
	if err == nil {
		err = p.openDevices(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	p.runCtx = t.Context()
	p.reconcile()
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() { pool.Run(t.Context()) })
	for _, d := range p.devices {
		wg.Go(func() { p.maintain(t.Context(), d, func() {}) })
	}
	return p
}

// wantForSale waits, and then checks which devices are advertised with a free slot.
func wantForSale(t *testing.T, p *Provider, after time.Duration, want record.DeviceSet) {
	t.Helper()
	time.Sleep(after)
	synctest.Wait()
	var got record.DeviceSet
	adverts, _ := p.adverts(record.NodeID{})
	for i, a := range adverts {
		got |= record.DeviceSet(a.Free) << i
	}
	if got != want {
		t.Fatalf("devices %q are for sale, want %q", got, want)
	}
}

func TestPeriodicCheckWithdrawsAndRestores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var gpus [2]fakeGPU
		p := maintainGPUs(t, &gpus)
		wantForSale(t, p, 0, 3)
		gpus[0].broken.Store(true)
		wantForSale(t, p, checkEvery.Duration()-time.Second, 3)
		wantForSale(t, p, time.Second, 2)
		before := gpus[0].checks.Load()
		wantForSale(t, p, 10*time.Minute, 2)
		if n := gpus[0].checks.Load() - before; n != 13 {
			t.Errorf("%d checks in ten minutes, want 13: after 2, 4, 8, 16 and 32 s, and then every minute", n)
		}
		gpus[0].broken.Store(false)
		wantForSale(t, p, maxRecheck.Duration(), 3)
	})
}

func TestFaultWithdrawsBidsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var gpus [2]fakeGPU
		p, gateway := maintainGPUs(t, &gpus), envtest.NewKey(t)
		synctest.Wait()
		q := wire.Solicitation{Job: signJob(t, envtest.NewKey(t), gateway, record.Needs{}), N: 2,
			Devices: []record.DeviceSet{1, 2}}
		if r, err := p.bid(t.Context(), wire.Caller{ID: gateway.ID()}, q); len(r.Bids) != 2 {
			t.Fatalf("%d bids: %v", len(r.Bids), err)
		}
		_ = p.runFailed(&lease.Lease{}, errors.Join(sandbox.ErrWorkerLost, &sandbox.DeviceError{Device: 1, Why: "error 700"}))
		if _, err := p.bid(t.Context(), wire.Caller{ID: gateway.ID()}, q); err == nil || len(p.slots.reserved) != 1 {
			t.Errorf("%d bids are binding after a fault, want the other device's: %v", len(p.slots.reserved), err)
		}
		wantForSale(t, p, 0, 1)
		wantForSale(t, p, minRecheck.Duration(), 3)
	})
}

func TestCPUIsWithdrawnWhileNoWorkerStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		devices := [2]fakeGPU{{isCPU: true}}
		p := maintainGPUs(t, &devices)
		wantForSale(t, p, time.Hour, 3)
		if n := devices[0].checks.Load(); n != 0 {
			t.Errorf("a working CPU was checked %d times", n)
		}
		devices[0].absent.Store(true)
		p.devices[0].workers.SetWithdrawn(true) // This ends the spare worker, as a run would take it.
		p.devices[0].workers.SetWithdrawn(false)
		wantForSale(t, p, time.Second, 2)
		devices[0].absent.Store(false)
		wantForSale(t, p, maxRecheck.Duration(), 3)
	})
}

func TestDeviceThatOpensLateIsSold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var gpus [2]fakeGPU
		gpus[1].absent.Store(true)
		p := maintainGPUs(t, &gpus)
		wantForSale(t, p, time.Minute, 1)
		gpus[1].absent.Store(false)
		wantForSale(t, p, time.Minute, 3)
	})
}

func TestPausedNodeHasNoWorkersAndIsCheckedOnResume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var gpus [2]fakeGPU
		p := maintainGPUs(t, &gpus)
		command := func(c policy.OwnerCommand) {
			synctest.Wait()
			if _, err := p.handleCommand(t.Context(), wire.Caller{}, wire.WishRequest{Wish: uint8(c)}); err != nil {
				t.Fatal(err)
			}
		}
		command(policy.Pause)
		gpus[1].broken.Store(true)
		wantForSale(t, p, time.Hour, 0)
		if workers := p.cfg.Pool.Processes(); len(workers) != 0 || gpus[0].checks.Load() != 1 {
			t.Errorf("%d workers and %d checks, want none after the first check", len(workers), gpus[0].checks.Load())
		}
		command(policy.Sell)
		wantForSale(t, p, 0, 1)
	})
}

func TestCheckMeasuresFreeMemoryWithoutASensor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var gpus [2]fakeGPU
		gpus[0].free.Store(3 << 30)
		p, gateway := maintainGPUs(t, &gpus), envtest.NewKey(t)
		q := wire.Solicitation{Job: signJob(t, envtest.NewKey(t), gateway, record.Needs{VRAM: 4 << 30})}
		synctest.Wait()
		if _, err := p.bid(t.Context(), wire.Caller{ID: gateway.ID()}, q); err == nil {
			t.Error("4 GiB were offered while 3 GiB are free")
		}
		gpus[0].free.Store(7 << 30)
		time.Sleep(checkEvery.Duration() + time.Second)
		if _, err := p.bid(t.Context(), wire.Caller{ID: gateway.ID()}, q); err != nil {
			t.Errorf("after the memory was freed: %v", err)
		}
	})
}

func TestInvalidDeviceSetsGetNoBid(t *testing.T) {
	p, gateway := newTestProvider(t, 4), envtest.NewKey(t)
	for gpus, set := range map[uint32]record.DeviceSet{0: 2, 1: 0, 2: 1, 3: 7, 1 << 31: 1} {
		q := wire.Solicitation{Job: signJob(t, envtest.NewKey(t), gateway, record.Needs{GPUs: gpus}),
			Devices: []record.DeviceSet{set}}
		if _, err := p.bid(t.Context(), wire.Caller{ID: gateway.ID()}, q); !wire.Is(err, wire.Unavailable) {
			t.Errorf("%d GPUs on devices %q of a node with one: %v", gpus, set, err)
		}
	}
}
