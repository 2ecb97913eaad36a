package node_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"idlemesh/mesh/wire"
)

func TestJobWaitsForTheMemoryOfItsTenantsOtherTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cpu := seller(0, 0)
		cpu.Config.Workers.Device = "cpu"
		c := rentMesh(t, cpu).FundedClient()
		large := idleService()
		offers, err := c.Offers(t.Context(), large)
		must(t, err)
		large.Needs.VRAM = offers[0].Device.VRAM / 3 * 2
		holder := submit(t, c, large)
		until(t, c, holder, wire.Leased)
		waiter := submit(t, c, large)
		why := first(until(t, c, waiter, wire.Waiting), wire.Waiting).Text
		if !strings.Contains(why, "does not bid: the task needs ") {
			t.Errorf("the job waits because %q", why)
		}
		must(t, c.Cancel(t.Context(), holder))
		until(t, c, waiter, wire.Leased)
	})
}
