//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// When the owner's sale window ends, the running task is stopped and moves to another provider.
//
// Slow: It simulates a task that outlasts its provider's window.
func TestTaskMovesWhenWindowEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the synctest clock starts at midnight
		cheap := seller(10, 0)
		every := [7]bool{true, true, true, true, true, true, true}
		// The cheaper node sells only a three-minute window. The market expects the task to fit in that window and
		// picks this node, but the task actually runs 30 seconds longer.
		const windowMinutes = 3
		cheap.Config.Policy.Windows = []policy.Weekly{{Days: every, From: 0, Until: windowMinutes}}
		m := meshtest.New(t, cheap, seller(20, 0))
		c := m.FundedClient()
		job := submit(t, c, steps(60*windowMinutes+30))
		if leased := first(until(t, c, job, wire.Leased), wire.Leased); leased.Node != cheap.Key.ID() {
			t.Fatalf("leased to %s, want the cheaper node %s", leased.Node.Short(), cheap.Key.ID().Short())
		}
		until(t, c, job, wire.Lost)
		if now := time.Now(); now.Minute() != windowMinutes || now.Second() > 5 {
			t.Errorf("the task was lost at %v, want within 5 s of the window's end", now)
		}
		if settled := first(until(t, c, job, wire.Ended), wire.Settled); settled.Node != m.Sellers[1].Key.ID() {
			t.Errorf("settled %+v", settled)
		}
		m.Verify()
	})
}
