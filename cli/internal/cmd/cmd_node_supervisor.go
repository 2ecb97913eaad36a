package cmd

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/service"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// A supervisor wraps the node for `node run`. It chooses the device, restarts the node when a GPU becomes available,
// its roles change or the ledger was restored, and drains the node before stopping it.
type supervisor struct {
	t    commands
	c    *cli.Context
	home string
	log  *slog.Logger
}

func (t commands) supervise(c *cli.Context) error {
	return service.Run(c.Context, t.Err, func(ctx context.Context, log io.Writer) error {
		t.Err = log
		stop := t.OutliveLogReader()
		defer stop()
		if _, err := term.Operands(c, 0, 0); err != nil {
			return err
		}
		dir, err := localnode.Home(c)
		if err != nil {
			return err
		}
		return supervisor{t, c, dir, slog.New(term.NewEventLog(t.Err))}.run(ctx)
	})
}

func (s supervisor) run(ctx context.Context) error {
	c := s.c
	if err := errors.Join(localnode.CheckDevices(c.String("device")), checkDrain(c)); err != nil {
		return err
	}
	if err := checkProviderFlags(c); err != nil { // The steps below set --policy and --device themselves.
		return err
	}
	localnode.AdoptPolicy(c, s.log)
	device, gpuErr, err := s.chooseDevice(ctx)
	for ; err == nil && device != "" && ctx.Err() == nil; gpuErr = nil {
		device, err = s.runOn(ctx, device, gpuErr)
	}
	return err
}

func checkDrain(c *cli.Context) error {
	if d := c.Duration("drain"); d < 0 || d > 24*time.Hour {
		return term.Usage("", "%s--drain: %v is not between 0s and 24h", term.Prefix(term.CommandName(c)), d)
	}
	return nil
}

// chooseDevice picks the devices for all workers, so that no worker silently falls back to the CPU. If a GPU is
// unusable now but may work later, it returns the CPU together with the GPU's error in gpuErr.
func (s supervisor) chooseDevice(ctx context.Context) (device string, gpuErr, err error) {
	c := s.c
	want := c.String("device")
	names := strings.Split(want, ",")
	named := slices.ContainsFunc(names, localnode.IsCUDA)
	if !named && (want != "auto" || !sells(c) || localnode.CountGPUs() == 0) {
		return want, nil, nil
	}
	device, err = localnode.FindGPUs(ctx, want, s.log)
	switch {
	case err == nil:
		return device, nil, nil
	case named && (slices.ContainsFunc(names, isAbsentGPU) || localnode.TooOld(err) ||
		errors.Is(err, localnode.ErrNoSuchGPU)):
		return "", nil, &term.Refusal{Status: 1, Text: "--device " + want + ": " + err.Error(), Next: "meshctl doctor"}
	case named:
		return s.awaitGPU(ctx, want, err, "waiting for it"), nil, nil
	case localnode.TooOld(err):
		s.log.Error("GPU UNAVAILABLE: offering the CPU instead", "why", err)
		return "cpu", nil, nil
	}
	return "cpu", err, nil
}

// isAbsentGPU reports whether a name is that of an NVIDIA GPU that this machine cannot have.
func isAbsentGPU(name string) bool {
	n, _ := localnode.GPUIndex(name)
	return localnode.IsCUDA(name) && n >= localnode.CountGPUs()
}

// awaitGPU logs the error and retries with exponential backoff until a GPU works. It returns "" if ctx is cancelled.
func (s supervisor) awaitGPU(ctx context.Context, want string, why error, meanwhile string) (device string) {
	pauses := delay.Backoff(time.Second, 5*time.Minute)
	for why != nil && ctx.Err() == nil {
		wait := pauses.NextBackOff()
		s.log.Error("GPU UNAVAILABLE: "+meanwhile, "why", why, "next try in", wait,
			"try", "meshctl doctor, or --device cpu")
		if delay.Sleep(ctx, wait) {
			device, why = localnode.FindGPUs(ctx, want, s.log)
		}
	}
	return device
}

// runOn runs the node on the given device until ctx is cancelled. A non-nil gpuErr means that the device is only a
// fallback for a GPU that failed. In that case, runOn stops the node as soon as a GPU works, and returns that GPU's
// name.
func (s supervisor) runOn(ctx context.Context, device string, gpuErr error) (next string, err error) {
	if err := s.c.Set("device", device); err != nil {
		return "", err
	}
	grace := s.c.Duration("drain")
	handover.Report(ctx, "drain", grace)
	nodeCtx, stopNode := context.WithCancel(context.WithoutCancel(ctx))
	ctx, stopWatch := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		defer stopNode()
		if gpuErr != nil {
			if next = s.switchToGPU(ctx, gpuErr); next != "" {
				return
			}
		}
		<-ctx.Done()
		drainCtx, cancel := context.WithTimeout(nodeCtx, grace)
		defer cancel()
		s.drain(drainCtx)
		s.awaitDeliveries(drainCtx)
	})
	s.c.Context = nodeCtx
	err = s.runWithRestarts(ctx, func() error { return s.t.nodeRun(s.c) })
	stopNode()
	stopWatch()
	watch.Wait()
	return next, err
}

var errNewRoles = errors.New("the mesh has changed its roles")

// runWithRestarts runs the node again whenever it asks for a restart. Cancelling ctx during a restart is a normal stop,
// so that a service manager does not record a failure.
func (s supervisor) runWithRestarts(ctx context.Context, runNode func() error) error {
	err := runNode()
	for errors.Is(err, node.ErrRestart) || errors.Is(err, errNewRoles) {
		if !delay.Sleep(ctx, time.Second) {
			s.log.Info("stopped")
			return nil
		}
		s.log.Warn("restarting the node", "why", err)
		err = runNode()
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			return nil
		}
	}
	return err
}

// switchToGPU waits for a working GPU, drains the tasks that run on the CPU, and returns the GPU.
func (s supervisor) switchToGPU(ctx context.Context, gpuErr error) string {
	gpu := s.awaitGPU(ctx, "auto", gpuErr, "offering the CPU until the GPU works")
	// Do not restart while the node is off the market, because the new node would forget a drain or a cooldown.
	for ctx.Err() == nil && !s.forSale(ctx) {
		delay.Sleep(ctx, time.Second)
	}
	s.drain(ctx)
	if ctx.Err() != nil {
		return ""
	}
	s.log.Info("the GPU works now; restarting the node to offer it", "device", gpu)
	return gpu
}

func (s supervisor) forSale(ctx context.Context) bool {
	o, err := s.offer(ctx)
	return err == nil && o != nil && o.State == policy.Free.String()
}

// drain stops new tasks from starting. It returns when no task is running, the node stops responding or ctx is
// cancelled.
func (s supervisor) drain(ctx context.Context) {
	err := s.asOwner(ctx, func(ctx context.Context, cl *client.Client, id record.NodeID) error {
		_, err := cl.Wish(ctx, id, uint8(policy.Drain))
		return err
	})
	for logged := uint32(0); err == nil; delay.Sleep(ctx, 250*time.Millisecond) {
		o, err := s.offer(ctx)
		if err != nil || o == nil || o.Leases == 0 {
			return
		}
		if o.Leases != logged {
			logged = o.Leases
			s.log.Info("waiting for tasks to finish", "running", logged)
		}
	}
}

// awaitDeliveries waits until the node has uploaded the evidence that it owes for checks. It also returns if the node
// stops responding, its gateways are down or ctx is cancelled. What remains is delivered after the next start.
func (s supervisor) awaitDeliveries(ctx context.Context) {
	if !s.canDeliver(ctx) {
		return
	}
	s.log.Info("waiting for deliveries")
	for delay.Sleep(ctx, time.Second) && s.canDeliver(ctx) {
	}
}

// canDeliver reports whether the node may owe a delivery, and a gateway is there to take it. The node itself knows only
// of tasks that have left snapshots, so the ledger is asked about the others.
func (s supervisor) canDeliver(ctx context.Context) (can bool) {
	offer, err := s.offer(ctx)
	if err != nil || offer == nil {
		return false
	}
	err = s.asOwner(ctx, func(ctx context.Context, cl *client.Client, id record.NodeID) error {
		duties, err := cl.Duties(ctx, id)
		can = duties.MayOwe > 0
		if err == nil && !can && offer.Done > 0 {
			can, err = cl.MayOweDelivery(ctx, id)
		}
		can = can && slices.ContainsFunc(cl.Mesh().Value.Gateways, func(g record.Member) bool {
			_, err := cl.Status(ctx, g.Key.ID())
			return err == nil
		})
		return err
	})
	return can && err == nil
}

func (s supervisor) offer(ctx context.Context) (o *wire.Offer, err error) {
	err = s.asOwner(ctx, func(ctx context.Context, cl *client.Client, id record.NodeID) error {
		status, err := cl.Status(ctx, id)
		o = status.Offer
		return err
	})
	return o, err
}

// asOwner calls use with a client of the local node, authenticated with the user's account key. It fails unless the
// node runs in this process.
func (s supervisor) asOwner(ctx context.Context, use func(context.Context, *client.Client, record.NodeID) error) error {
	m, base, err := localnode.OwnMesh(s.home)
	if err := errors.Join(err, ctx.Err()); err != nil {
		return err
	}
	if h, found := localnode.FindHolder(base); !found || h.PID != os.Getpid() {
		return localnode.NotRunning()
	}
	key, err := identity.Open(localnode.KeyFile(s.home))
	if err != nil {
		return err
	}
	return localnode.User{Home: s.home, Key: key}.Own(ctx, m, base, use)
}
