//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// A task may be backfilled into the idle time before a reservation if its module is known to finish quickly or
// supports snapshots. A module that has never run must wait until the reservation has ended.
//
// Slow: It simulates a task of 300 seconds with snapshots.
func TestBackfillBeforeReservation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := seller(10, 0)
		n.Config.SaveEvery, n.Config.Workers.Device, n.Config.Policy.Floor = 10*time.Millisecond, "cpu", 1000
		m := meshtest.New(t, n)
		booker := m.FundedClient()
		c := otherTenant(t, m, booker)
		saves := steps(0)
		saves.Module, saves.Retries, saves.Preemptions = meshtest.Guest{
			Steps: 300, Pause: time.Second, Spin: 200_000, Saves: true,
		}.Wasm(), 0, 1
		short := submit(t, c, steps(5))
		until(t, c, submit(t, c, saves), wire.Ended)
		w := reserve(t, m, booker, 4*time.Minute, time.Minute)
		unknown := submit(t, c, steps(6))
		_, _, shortWaited := submitAndPlace(t, c, steps(5))
		long, _, longWaited := submitAndPlace(t, c, saves)
		if max(shortWaited, longWaited) > time.Second {
			t.Errorf("they waited %v and %v", shortWaited, longWaited)
		}
		all := until(t, c, long, wire.Ended)
		if left, end := first(all, wire.Preempted), first(all, wire.Settled); left.Time < w.From-35_000 ||
			left.Time > w.From || end.Receipt.Value.Before == nil {
			t.Errorf("the long task before %v: %+v", w, all)
		}
		if at := first(until(t, c, unknown, wire.Ended), wire.Leased); at.Time < w.Until {
			t.Errorf("the unknown module: %+v", at)
		}
		checkAudit(t, c, short, long, unknown)
	})
}
