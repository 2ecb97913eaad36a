//go:build slow

package node_test

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// When all nodes are busy, a silver-tier task that has waited two minutes preempts a bronze-tier task. The bronze
// task gets 30 seconds of notice and resumes on another node from its snapshot or checkpoint. Its output and its bill
// must equal those of an uninterrupted run.
//
// Slow: Each case simulates a task of several minutes, with its snapshots.
func TestPreemption(t *testing.T) {
	t.Run("steps", func(t *testing.T) { preemption(t, meshtest.Guest{Saves: true}, 140*time.Second) })
	t.Run("a command", func(t *testing.T) { preemption(t, meshtest.Guest{Keeps: true}, 149*time.Second) })
}

// The preemption helper runs the test with guest g. The duration argument is the minimum expected time between
// submitting the silver job and the preemption of the guest.
func preemption(t *testing.T, g meshtest.Guest, after time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		sellers := []*meshtest.Node{seller(10, 0), seller(10, 0)}
		for _, s := range sellers {
			s.Config.Policy.Slots, s.Config.SaveEvery = 1, 10*time.Millisecond
		}
		m := meshtest.New(t, sellers...)
		c := m.FundedClient()
		job := func(tier record.Tier, steps int, preemptions uint32) client.Request {
			g.Steps, g.Pause, g.Spin, g.Says = steps, time.Second, 200_000, "done\n"
			return client.Request{
				Module: g.Wasm(), Tier: tier, MaxPrice: meshtest.Price, MaxTotal: meshtest.Price,
				Preemptions: preemptions,
			}
		}
		baseline := first(until(t, c, submit(t, c, job(record.Bronze, 400, 0)), wire.Ended), wire.Settled)

		stays := submit(t, c, job(record.Bronze, 300, 0)) // this job allows no preemptions
		until(t, c, stays, wire.Leased)
		leaves := submit(t, c, job(record.Bronze, 400, 1))
		until(t, c, leaves, wire.Leased)
		time.Sleep(30 * time.Second)
		begin, silver := time.Now(), submit(t, c, job(record.Silver, 400, 0))
		gone := first(until(t, c, leaves, wire.Preempted), wire.Preempted)
		if d := time.Since(begin); d < after || d > 152*time.Second {
			t.Errorf("preempted after %v, want two minutes plus the 30 s notice, minus the time to save", d)
		}
		if leased := first(until(t, c, silver, wire.Leased), wire.Leased); leased.Node != gone.Node {
			t.Errorf("the silver task runs on %s, but the preemption was on %s", leased.Node.Short(), gone.Node.Short())
		}
		all := until(t, c, leaves, wire.Ended)
		end := first(all, wire.Settled)
		r := end.Receipt.Value
		if end.Node == gone.Node || end.Attempt != 2 || r.Before == nil ||
			g.Saves && r.Usage.Fuel+r.Before.Fuel != baseline.Receipt.Value.Usage.Fuel {
			t.Fatalf("settled %+v, before it %+v; undisturbed %+v", r, r.Before, baseline.Receipt.Value)
		}
		if a, b := printed(t, c, r), printed(t, c, baseline.Receipt.Value); a != b || a != "done\n" {
			t.Errorf("it printed %q, undisturbed %q", a, b)
		}
		checkPaidOnce(t, c, r)
		for x, err := range c.Tasks(t.Context(), leaves) {
			if err != nil || x.Preempted != 1 {
				t.Errorf("the task reports %d preemptions, want 1: %v", x.Preempted, err)
			}
		}
		if last := until(t, c, stays, wire.Ended); first(last, wire.Preempted).Kind != 0 ||
			first(last, wire.Settled).Attempt != 1 {
			t.Errorf("a task was preempted although its job forbids it: %+v", last)
		}
		until(t, c, silver, wire.Ended)
		m.Verify()
	})
}

// The printed helper returns a task's stdout.
func printed(t *testing.T, c *client.Client, r record.Receipt) string {
	t.Helper()
	m, err := c.Manifest(t.Context(), r)
	var out bytes.Buffer
	if err == nil {
		err = c.Read(t.Context(), m.Stdout, 0, &out, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}
