//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// Slow: It simulates a task of 200 seconds and two failovers.
func TestJobOutlivesTwoGateways(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cheapest := seller(10, 0)
		cheapest.Config.SaveEvery = 10 * time.Millisecond
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 3, Separate: true}, cheapest, seller(20, 0))
		c, r := m.FundedClient(), withInput(steps(0), 3<<20)
		r.Module = meshtest.Guest{Steps: 200, Pause: time.Second, Spin: 100_000, Says: "done\n", Saves: true}.Wasm()
		job := submit(t, c, r)
		time.Sleep(70 * time.Second)
		m.Members()[0].Crash()
		time.Sleep(10 * time.Second)
		m.Members()[1].Crash()
		time.Sleep(10 * time.Second)
		// The next provider needs the input and the snapshot from the third gateway.
		m.Sellers[0].Crash()
		settled := first(watchToEnd(t, c, job), wire.Settled)
		if out := stdoutOf(t, c, settled.Receipt); out != "done\n" || settled.Receipt.Value.Before == nil {
			t.Errorf("the output is %q, and the task resumed from %+v", out, settled.Receipt.Value.Before)
		}
		m.Verify()
	})
}
