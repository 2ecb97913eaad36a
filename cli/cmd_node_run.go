package cli

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/localnode"
	"idlemesh/cli/service"
	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/wire"
)

// A supervisor is what node run does around the node: it chooses the device, starts the node
// again when a card has come, and drains it before it stops.
type supervisor struct {
	t    commands
	c    *cli.Context
	home string
	log  *slog.Logger
}

func (t commands) supervise(c *cli.Context) error {
	return service.Run(c.Context, t.Err, func(ctx context.Context, log io.Writer) error {
		t.Err = log
		if _, err := term.Operands(c, 0, 0); err != nil {
			return err
		}
		dir, err := localnode.Home(c)
		if err != nil {
			return err
		}
		return supervisor{t, c, dir, slog.New(term.NewEventLog(log))}.run(ctx)
	})
}

func (s supervisor) run(ctx context.Context) error {
	c := s.c
	if err := errors.Join(checkDevice(c.String("device")), checkDrain(c)); err != nil {
		return err
	}
	localnode.AdoptPolicy(c, s.log)
	device, trouble, err := s.choose(ctx)
	for ; err == nil && device != "" && ctx.Err() == nil; trouble = nil {
		device, err = s.sell(ctx, device, trouble)
	}
	return err
}

func checkDrain(c *cli.Context) error {
	if d := c.Duration("drain"); d < 0 || d > 24*time.Hour {
		return term.Usage("", "%s--drain: %v: want between 0s and 24h", term.Prefix(term.CommandName(c)), d)
	}
	return nil
}

// choose names the device that every worker opens, so that none falls back to the processor
// by itself. trouble is why that is not the card which it should be.
func (s supervisor) choose(ctx context.Context) (device string, trouble, err error) {
	c := s.c
	want := c.String("device")
	sells := c.Bool("provider") || !c.Bool("gateway") && !c.Bool("keeper") && !c.Bool("witness")
	n, named := localnode.CardNumber(want)
	if !named && (want != "auto" || !sells || localnode.CountCards() == 0) {
		return want, nil, nil
	}
	device, err = localnode.FindCard(ctx, want)
	switch {
	case err == nil:
		return device, nil, nil
	case named && (n >= localnode.CountCards() || localnode.TooOld(err)):
		return "", nil, &term.Refusal{Status: 1, Text: "--device " + want + ": " + err.Error(), Next: "meshctl doctor"}
	case named:
		return s.awaitCard(ctx, want, err, "the node waits for it"), nil, nil
	case localnode.TooOld(err):
		s.log.Error("THE CARD IS NOT SOLD: the processor is", "why", err)
		return "cpu", nil, nil
	}
	return "cpu", err, nil
}

// awaitCard complains and tries again until a card works. It returns nothing when ctx ends.
func (s supervisor) awaitCard(ctx context.Context, want string, why error, meanwhile string) (device string) {
	for wait := time.Second; why != nil && ctx.Err() == nil; wait = min(2*wait, 5*time.Minute) {
		s.log.Error("THE CARD IS NOT SOLD: "+meanwhile, "why", why, "next try in", wait, "try", "meshctl doctor, or --device cpu")
		if delay.Sleep(ctx, wait) {
			device, why = localnode.FindCard(ctx, want)
		}
	}
	return device
}

// sell runs the node on a device until ctx ends or, after trouble, until it can return a card
// to go on with.
func (s supervisor) sell(ctx context.Context, device string, trouble error) (next string, err error) {
	if err := s.c.Set("device", device); err != nil {
		return "", err
	}
	grace := s.c.Duration("drain")
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	ctx, leave := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		defer end()
		if trouble != nil {
			if next = s.changeToCard(ctx, trouble); next != "" {
				return
			}
		}
		<-ctx.Done()
		short, cancel := context.WithTimeout(life, grace)
		defer cancel()
		s.drain(short)
	})
	s.c.Context = life
	err = s.t.nodeRun(s.c)
	end()
	leave()
	watch.Wait()
	return next, err
}

// changeToCard returns a card that works, once no task runs on the processor any more.
func (s supervisor) changeToCard(ctx context.Context, trouble error) string {
	card := s.awaitCard(ctx, "auto", trouble, "the processor is, until the card works")
	for ctx.Err() == nil && !s.forSale(ctx) { // a new node would forget its owner's pause
		delay.Sleep(ctx, time.Second)
	}
	if s.drain(ctx); ctx.Err() != nil {
		return ""
	}
	s.log.Info("the card works now: the node starts again to sell it", "device", card)
	return card
}

func (s supervisor) forSale(ctx context.Context) bool {
	o, err := s.offer(ctx)
	return err == nil && o != nil && o.State == policy.Free.String()
}

// drain lets nothing begin, and returns when nothing runs, the node does not answer or ctx ends.
func (s supervisor) drain(ctx context.Context) {
	err := s.ask(ctx, func(ctx context.Context, cl *client.Client, id record.NodeID) error {
		_, err := cl.Wish(ctx, id, uint8(policy.Drain))
		return err
	})
	for told := uint32(0); err == nil; delay.Sleep(ctx, 250*time.Millisecond) {
		o, err := s.offer(ctx)
		if err != nil || o == nil || o.Leases == 0 {
			return
		}
		if o.Leases != told {
			told = o.Leases
			s.log.Info("waits for its tasks to end", "running", told)
		}
	}
}

func (s supervisor) offer(ctx context.Context) (o *wire.Offer, err error) {
	err = s.ask(ctx, func(ctx context.Context, cl *client.Client, id record.NodeID) error {
		status, err := cl.Status(ctx, id)
		o = status.Offer
		return err
	})
	return o, err
}

// ask speaks with the node as its owner would, if this process runs it.
func (s supervisor) ask(ctx context.Context, use func(context.Context, *client.Client, record.NodeID) error) error {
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
