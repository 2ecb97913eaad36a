//go:build slow

package node_test

import (
	"io"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// trafficWindow is the time over which a trafficMeter averages.
const trafficWindow = 5 * time.Second

// A trafficMeter counts a node's packets, with their UDP and IPv4 headers, in windows of trafficWindow.
type trafficMeter struct {
	mu             sync.Mutex
	sent, received [1000]float64
	sentTo         map[string]int
}

// meter also drops most of what the gateway sends to other nodes, so that they prefer the metered one as a source.
func meter(m *meshtest.Mesh, n *meshtest.Node) *trafficMeter {
	const headers, gatewayRate = 28, 1e6 / 8
	t := &trafficMeter{sentTo: map[string]int{}}
	own, gateway, began := n.Addr().String(), m.Gate.Addr().String(), time.Now()
	var gatewayBytes [len(t.sent) * 5]float64
	m.Filter(func(p meshtest.Packet) bool {
		t.mu.Lock()
		defer t.mu.Unlock()
		window, size := time.Since(began)/trafficWindow, float64(len(p.Data)+headers)
		switch {
		case p.From.String() == own:
			t.sent[window] += size / trafficWindow.Seconds()
			t.sentTo[p.To.String()] += len(p.Data)
		case p.To.String() == own:
			t.received[window] += size / trafficWindow.Seconds()
		case p.From.String() == gateway && len(p.Data) > 1000 && t.sentTo[p.To.String()] > 0:
			second := &gatewayBytes[time.Since(began)/time.Second]
			*second += size
			return *second < gatewayRate
		}
		return true
	})
	return t
}

func sizeOfDir(dir string) (bytes int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() { // A file may be evicted during the walk.
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}

// fillCache stores unpinned blobs in a stopped node's directory, as earlier jobs would have.
func fillCache(t *testing.T, n *meshtest.Node, bytes int64) {
	const each = 32 << 20
	store := orFatal(blob.Open(filepath.Join(n.Config.Dir, "blobs"), nil, blob.Config{}))(t)
	defer store.Close()
	random := rand.NewChaCha8([32]byte{1})
	for range bytes / each {
		_, _, err := store.Put(t.Context(), io.LimitReader(random, each))
		must(t, err)
	}
}

// The provider starts with more than 2 GiB in its cache. It downloads an input, serves it to a second provider, and
// uploads snapshots all the while.
//
// Slow: It writes 2.5 GiB, and sends about 300 MB through the simulated network.
func TestProviderStaysWithinItsLimits(t *testing.T) {
	const rate, disk, inputSize, steps = 10e6 / 8, 2 << 30, 48 << 20, 120
	synctest.Test(t, func(t *testing.T) {
		sellers := singleSlotSellers(2)
		home, peer := sellers[0], sellers[1]
		m := meshtest.New(t, home)
		home.Stop()
		fillCache(t, home, disk+disk/8)
		home.Config.SaveEvery = 10 * time.Millisecond
		home.Config.Policy.Limits = policy.Limits{Disk: disk, Upload: rate, Download: rate}
		home.Start()
		c, traffic := m.FundedClient(), meter(m, home)
		r := inputJob(2, 0, randomInput(inputSize))
		r.Audit, r.Limits.Wall = record.AuditNone, uint64(time.Hour.Milliseconds())
		r.Module = meshtest.Guest{
			Steps: steps, Pause: time.Second, Spin: 1_000_000, Saves: true, State: 16 << 20,
		}.Wasm()
		job := submit(t, c, r)
		until(t, c, job, wire.Progress)
		peer.Key = meshtest.NewKey(t)
		peer.Config.Provider = true
		m.Add(peer)
		var mostDisk int64
		for range steps {
			time.Sleep(time.Second)
			mostDisk = max(mostDisk, sizeOfDir(home.Config.Dir))
		}
		succeed(t, c, job, 2)

		traffic.mu.Lock()
		defer traffic.mu.Unlock()
		up, down := slices.Max(traffic.sent[:])/rate, slices.Max(traffic.received[:])/rate
		toPeer, toGateway := traffic.sentTo[peer.Addr().String()], traffic.sentTo[m.Gate.Addr().String()]
		t.Logf("at most %.3f of the upload rate, %.3f of the download rate and %.3f of the disk; "+
			"%d MB to the peer, %d MB to the gateway", up, down, float64(mostDisk)/disk, toPeer/1e6, toGateway/1e6)
		if min(up, down) < 0.9 || max(up, down) > 1.1 {
			t.Error("the highest rates are not within 10 % of their limits")
		}
		if data := int64(home.Config.Policy.Limits.Data()); mostDisk > data+data/100 || mostDisk < data-data/10 {
			t.Errorf("the directory grew to %d bytes, and %d are for data", mostDisk, data)
		}
		if toPeer < inputSize/4 || toGateway < 2*16<<20 {
			t.Error("the provider did not both serve its peer and upload snapshots")
		}
	})
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestOwnerSeesTheLimitsAndFreesTheCaches(t *testing.T) {
	const inputSize, rate = 3 << 20, 250_000
	synctest.Test(t, func(t *testing.T) {
		home := seller(10, 0)
		m, ctx := meshtest.New(t, home), t.Context()
		c, owner := m.FundedClient(), m.Client(home.Key, home)
		p := home.Config.Policy
		p.Slots, p.Limits = 4, policy.Limits{Disk: 2 << 30, Download: rate, Threads: 1}
		home.Sell(p)
		job := submit(t, c, inputJob(1, 20, randomInput(inputSize)))
		time.Sleep(8 * time.Second)
		use := orFatal(owner.Resources(ctx, home.ID()))(t)
		if use.Download.Limit != rate || use.Download.Used < rate*9/10 || use.Download.Used > rate*11/10 ||
			use.Upload.Limit != 0 || use.Disk.Limit != 2<<30 || use.Threads.Limit != 1000 {
			t.Errorf("during the download: %+v", use)
		}
		if slots := orFatal(owner.Status(ctx, home.ID()))(t).Offer.Slots; slots != 1 {
			t.Errorf("%d slots with one thread", slots)
		}
		until(t, c, job, wire.Progress)
		if freed := orFatal(owner.FreeCaches(ctx, home.ID()))(t); freed != 0 {
			t.Errorf("%d bytes of a running task were freed", freed)
		}
		succeed(t, c, job, 1)
		time.Sleep(time.Second)
		freed := orFatal(owner.FreeCaches(ctx, home.ID()))(t)
		left := orFatal(owner.Resources(ctx, home.ID()))(t).Disk.Used
		if freed < inputSize || left > 1<<20 {
			t.Errorf("%d bytes were freed and %d are left, of an input of %d", freed, left, inputSize)
		}
	})
}

// Slow: it simulates a whole mesh.
func TestNodeReportsANewerReleaseOfItsMesh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		home := seller(10, 0)
		home.Config.Version = "v1.2.0"
		m := meshtest.New(t, home)
		for _, release := range []string{"v1.10.0", "v1.2.0"} {
			m.Gate.Stop()
			m.Gate.Config.Version = release
			m.Gate.Start()
			time.Sleep(11 * time.Minute)
			problems := home.Problems()
			reported := len(problems) == 1 && problems[0].Kind == wire.ProblemOutdated && !problems[0].Blocking &&
				strings.Contains(problems[0].Detail, release)
			if reported != (release != home.Config.Version) || !reported && len(problems) > 0 {
				t.Errorf("with a gateway at %s: %+v", release, problems)
			}
		}
	})
}

// Slow: it simulates a whole mesh.
func TestJobThatNeedsMoreDiskGoesToAnotherProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		small, large := smallDisk(), seller(20, 0)
		m := meshtest.New(t, small, large)
		c := m.FundedClient()
		// The small one goes first, because a finished task gives its provider the better reputation.
		for excess, want := range []*meshtest.Node{small, large} {
			settled := first(watchToEnd(t, c, submit(t, c, needingDisk(excess))), wire.Settled)
			if settled.Receipt.By() != want.ID() || settled.Attempt != 1 {
				t.Errorf("%d bytes too many: attempt %d ran on the small disk: %v",
					excess, settled.Attempt, settled.Receipt.By() == small.ID())
			}
		}
	})
}

// Each job fits the disk alone, but not beside the other's input.
//
// Slow: it simulates a whole mesh.
func TestJobsWaitForDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		small := smallDisk()
		small.Config.Policy.Slots = 2
		m := meshtest.New(t, small)
		c, owner := m.FundedClient(), m.Client(small.Key, small)
		r := needingDisk(-1 << 20)
		r.Module = meshtest.Guest{Steps: 20, Pause: time.Second}.Wasm()
		jobs := []record.Ref{submit(t, c, r), submit(t, c, r)}
		time.Sleep(10 * time.Second)
		if running := orFatal(owner.Activity(t.Context(), small.ID()))(t).Tasks; len(running) != 1 {
			t.Errorf("%d tasks run, want one", len(running))
		}
		for _, job := range jobs {
			succeed(t, c, job, 1)
		}
	})
}
