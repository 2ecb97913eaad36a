//go:build slow

package node_test

import (
	"flag"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// limitUplink drops what a node sends beyond a rate in bytes per second, with a burst of 100 ms.
func limitUplink(m *meshtest.Mesh, n *meshtest.Node, rate float64) {
	var mu sync.Mutex
	from, tokens, last := n.Addr().String(), 0.0, time.Now()
	m.Filter(func(p meshtest.Packet) bool {
		if p.From.String() != from {
			return true
		}
		mu.Lock()
		defer mu.Unlock()
		tokens = min(tokens+rate*time.Since(last).Seconds(), rate/10)
		last = time.Now()
		if tokens < float64(len(p.Data)) {
			return false
		}
		tokens -= float64(len(p.Data))
		return true
	})
}

var uplinkState = flag.Int("uplink-state", 0, "MiB of state with which the slow uplink is tested in real time")

// A snapshot of 32 MiB is due every 2 s, but takes 13 s to upload at 20 Mbit/s. Only a run in real time counts the
// time that the task stands still while a snapshot is written.
//
// Slow: It sends about 100 MB through the simulated network.
func TestSnapshotsFollowASlowUplink(t *testing.T) {
	if *uplinkState > 0 {
		testSlowUplink(t, *uplinkState<<20)
		return
	}
	synctest.Test(t, func(t *testing.T) { testSlowUplink(t, 32<<20) })
}

func testSlowUplink(t *testing.T, state int) {
	const rate = 20e6 / 8
	upload := time.Duration(float64(state) / rate * float64(time.Second))
	observed := max(50*time.Second, upload*4/3)
	home, other := seller(10, 0), seller(20, 0)
	home.Config.Workers.Memory, other.Config.Workers.Memory = 4<<30, 4<<30 // The state is in the module's memory.
	home.Config.SaveEvery = 10 * time.Millisecond
	m := meshtest.New(t, home, other)
	limitUplink(m, home, rate)
	c, r := m.FundedClient(), steps(0)
	r.Audit, r.MaxTotal = record.AuditNone, meshtest.Price
	r.Limits.Memory, r.Limits.Wall = 2*uint64(state), uint64(time.Hour.Milliseconds())
	r.Module = meshtest.Guest{
		Steps: int(observed/time.Second) + 10, Pause: time.Second, Spin: 1_000_000, Says: "done\n", Saves: true,
		State: state - 64<<10, // The module has one more page.
	}.Wasm()
	job := submit(t, c, r)
	speed := relativeSpeed(t, c, job, observed)
	written := len(orFatal(filepath.Glob(filepath.Join(home.Config.Dir, "blobs", "large", "*", "*")))(t))
	t.Logf("%.3f of the speed, and %d snapshots in %v", speed, written, observed)
	if speed < 0.9 || written > int(observed/upload)+4 {
		t.Error("the uploads slow the task down, or it writes snapshots that cannot be uploaded")
	}
	home.Crash()
	settled := first(watchToEnd(t, c, job), wire.Settled)
	if out := stdoutOf(t, c, settled.Receipt); out != "done\n" || settled.Receipt.Value.Before == nil {
		t.Errorf("the output is %q, and the task resumed from %+v", out, settled.Receipt.Value.Before)
	}
	m.Verify()
}

// relativeSpeed watches a job's steps for some time. It returns the speed as a share of that of the median step, in
// which no snapshot is taken.
func relativeSpeed(t *testing.T, c *client.Client, job record.Ref, observed time.Duration) float64 {
	var began, last time.Time
	var firstStep uint64
	var intervals []time.Duration
	for e, err := range c.Watch(t.Context(), job, false) {
		must(t, err)
		switch {
		case e.Kind == wire.Settled:
			t.Fatalf("the task has ended early: %+v", e.Receipt.Value.Outcome)
		case e.Kind != wire.Progress:
			continue
		case began.IsZero():
			began, firstStep = time.Now(), e.Done
		case time.Since(began) >= observed:
			slices.Sort(intervals)
			return float64(e.Done-firstStep) * intervals[len(intervals)/2].Seconds() / time.Since(began).Seconds()
		default:
			intervals = append(intervals, time.Since(last))
		}
		last = time.Now()
	}
	t.Fatal("the job has ended early")
	return 0
}
