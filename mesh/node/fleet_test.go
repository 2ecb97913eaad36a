package node_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/ledger/record"
	"idlemesh/mesh"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// fleetEnv is the number of providers in a child process with the role "fleet" or "advertisers".
const fleetEnv = "IDLEMESH_TEST_FLEET"

// runFleet runs many providers in this process. They start one after another, to spread their timers.
func runFleet(ctx context.Context, role, dir string, m record.Signed[record.Mesh]) error {
	size, err := strconv.Atoi(os.Getenv(fleetEnv))
	if err != nil {
		return err
	}
	var running errgroup.Group
	begin := time.Now()
	for i := range size {
		key, err := identity.New()
		if err != nil {
			return err
		}
		time.Sleep(time.Until(begin.Add(time.Duration(i) * 25 * time.Millisecond)))
		if role == "advertisers" {
			running.Go(func() error { return advertiseOnly(ctx, key, m.Value) })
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
// to each and a poll for membership changes, every ten seconds. Its ask is too high to be shortlisted.
func advertiseOnly(ctx context.Context, key identity.Key, m record.Mesh) error {
	cert, err := key.Certificate()
	if err != nil {
		return err
	}
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	e, err := mesh.New(socket, cert, mesh.Config{})
	if err != nil {
		return err
	}
	defer e.Close()
	e.LearnMesh(m, nil)
	uplinks := wire.IDs(m.Gateways)
	rand.Shuffle(len(uplinks), func(i, j int) { uplinks[i], uplinks[j] = uplinks[j], uplinks[i] })
	uplinks = uplinks[:wire.MaxUplinks]
	for on := true; on; on = delay.Sleep(ctx, 10*time.Second) {
		for _, id := range uplinks {
			now := record.At(time.Now())
			advert, err := record.Sign(key, record.Advert{
				Seq: uint64(time.Now().UnixMicro()), Expires: now + 30_000, Ask: record.Credit / 4, Slots: 1, Free: 1,
				Device:  record.Device{Model: "fake", Backend: "sim", VRAM: 16 << 30, Speed: 1000, Simulated: true},
				Windows: []record.Window{{From: now, Until: now + 24*3_600_000}}, Tiers: []record.Tier{record.Bronze},
			})
			if err != nil {
				return err
			}
			// A failed call shows in the number of providers that the gateways list.
			_, _ = wire.Call(ctx, e, id, wire.AdvertiseFeatures, wire.FeatureAdvert{
				Advert: advert, Features: record.AllFeatures, Supports: record.LatestLevel, Uplinks: uplinks,
			})
		}
		_, _ = wire.Call(ctx, e, uplinks[0], wire.Members, wire.MembersRequest{})
	}
	return nil
}
