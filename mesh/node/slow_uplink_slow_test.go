//go:build slow

package node_test

import (
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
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

// A snapshot of 32 MiB is due every 2 s, but takes 13 s to upload at 20 Mbit/s.
//
// Slow: It sends about 100 MB through the simulated network.
func TestSnapshotsFollowASlowUplink(t *testing.T) {
	const stepCount, step = 60, time.Second
	synctest.Test(t, func(t *testing.T) {
		home := seller(10, 0)
		home.Config.SaveEvery = 10 * time.Millisecond
		m := meshtest.New(t, home, seller(20, 0))
		limitUplink(m, home, 20e6/8)
		c, r := m.FundedClient(), steps(0)
		r.Audit = record.AuditNone
		r.Module = meshtest.Guest{
			Steps: stepCount, Pause: step, Spin: 1_000_000, Says: "done\n", Saves: true, State: 32 << 20,
		}.Wasm()
		job := submit(t, c, r)
		until(t, c, job, wire.Progress)
		const observed = 50 * time.Second
		time.Sleep(observed)
		var done uint64
		for task, err := range c.Tasks(t.Context(), job) {
			must(t, err)
			done = task.Done
		}
		written := len(orFatal(filepath.Glob(filepath.Join(home.Config.Dir, "blobs", "large", "*", "*")))(t))
		t.Logf("%d steps and %d snapshots in %v", done, written, observed)
		if done < uint64(observed/step)*9/10 || written > 7 {
			t.Error("the uploads slow the task down, or it writes snapshots that cannot be uploaded")
		}
		home.Crash()
		settled := first(watchToEnd(t, c, job), wire.Settled)
		if out := stdoutOf(t, c, settled.Receipt); out != "done\n" || settled.Receipt.Value.Before == nil {
			t.Errorf("the output is %q, and the task resumed from %+v", out, settled.Receipt.Value.Before)
		}
		m.Verify()
	})
}
