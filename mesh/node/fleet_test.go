package node_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// fleetEnv is the number of providers in a child process with the role "fleet" or "advertisers".
const fleetEnv = "IDLEMESH_TEST_FLEET"

// runFleet runs many providers in this process. Each starts once the previous one has connected, which spreads their
// timers and keeps the handshakes from overloading the machine.
func runFleet(ctx context.Context, role, dir string, m record.Signed[record.Mesh]) error {
	size, err := strconv.Atoi(os.Getenv(fleetEnv))
	if err != nil {
		return err
	}
	var running errgroup.Group
	for i := range size {
		key, err := identity.New()
		if err != nil {
			return err
		}
		if role == "advertisers" {
			connected := make(chan struct{})
			running.Go(func() error {
				done := sync.OnceFunc(func() { close(connected) })
				defer done()
				return advertiseOnly(ctx, key, m.Value, done)
			})
			<-connected
			time.Sleep(20 * time.Millisecond)
			continue
		}
		c := node.Config{Dir: filepath.Join(dir, strconv.Itoa(i)), Provider: true, Log: slog.New(slog.DiscardHandler),
			Workers: sandbox.Config{Device: "sim:t4", Start: worker.InProcess}}
		c.Policy.Slots = 1
		n, err := node.Open(key, m, c)
		if err != nil {
			return err
		}
		running.Go(func() error { return n.Run(ctx) })
		time.Sleep(100 * time.Millisecond)
	}
	fmt.Println("ready", size)
	return running.Wait()
}

// advertiseOnly is a fake provider that sends three random gateways what an idle provider sends its uplinks: an advert
// to each at the interval that they ask for, and a poll for membership changes every 30 seconds. Its ask is too high to
// be shortlisted.
func advertiseOnly(ctx context.Context, key identity.Key, m record.Mesh, advertised func()) error {
	cert, err := key.Certificate()
	if err != nil {
		return err
	}
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	e, err := transport.New(socket, cert, transport.Config{})
	if err != nil {
		return err
	}
	defer e.Close()
	e.LearnMesh(m, nil)
	uplinks := wire.IDs(m.Gateways)
	rand.Shuffle(len(uplinks), func(i, j int) { uplinks[i], uplinks[j] = uplinks[j], uplinks[i] })
	uplinks = uplinks[:wire.MaxUplinks]
	var polls sync.WaitGroup
	defer polls.Wait()
	polls.Go(func() {
		for delay.Sleep(ctx, 30*time.Second) {
			_, _ = wire.Call(ctx, e, uplinks[0], wire.Members, wire.MembersRequest{})
		}
	})
	var interval record.Millis
	for next := wire.MinAdvertInterval; delay.Sleep(ctx, interval.Duration()); {
		interval, next = next, wire.MaxAdvertInterval
		for _, id := range uplinks {
			now := record.At(time.Now())
			advert, err := record.Sign(key, record.Advert{
				Seq: uint64(time.Now().UnixMicro()), Expires: now + interval + wire.AdvertGrace,
				Ask: record.Credit / 4, Slots: 1, Free: 1,
				Device:  record.Device{Model: "fake", Backend: "sim", VRAM: 16 << 30, Speed: 1000, Simulated: true},
				Windows: []record.Window{{From: now, Until: now + 24*3_600_000}}, Tiers: []record.Tier{record.Bronze},
			})
			if err != nil {
				return err
			}
			reply, err := wire.Call(ctx, e, id, wire.AdvertiseFeatures, wire.FeatureAdvert{
				Advert: advert, Features: record.AllFeatures, Supports: record.LatestLevel, Uplinks: uplinks,
			})
			if err != nil && ctx.Err() == nil {
				log.Print("fake provider: ", err)
			}
			next = min(next, max(reply.Interval, wire.MinAdvertInterval))
		}
		advertised()
	}
	return nil
}
