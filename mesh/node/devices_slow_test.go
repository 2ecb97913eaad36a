//go:build slow

package node_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// The provider holds vouchers for over a minute of work when the device fails, and gives them up.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestDeviceFailureIsNotBilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fail atomic.Bool
		n, _ := server()
		n.Config.Workers.Start = startFaulty(&fail)
		m := meshtest.New(t, n)
		c := m.FundedClient()
		job := submit(t, c, steps(100))
		time.Sleep(80 * time.Second)
		fail.Store(true)
		models, lost, paid := settledOn(t, c, job)
		if lost != 1 || len(strings.Fields(models)) != 1 || paid == 0 {
			t.Errorf("%d attempts were lost, and %v was paid on %q", lost, paid, models)
		}
		checkBalances(t, m, c, paid, map[*meshtest.Node]record.Amount{n: paid})
		m.Verify()
	})
}

// A task with two GPUs passes over a node with one, ends when either is reclaimed, and resumes on another pair.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestTaskWithTwoGPUsResumesOnAnotherPair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, sensors := server()
		owner := meshtest.NewKey(t)
		n.Config.SaveEvery, n.Config.Operator = time.Millisecond, owner.ID()
		m := meshtest.New(t, seller(1, 0), n)
		c, r := m.FundedClient(), steps(30)
		r.Module = meshtest.Guest{Steps: 30, Pause: time.Second, Spin: 1_000_000, Saves: true}.Wasm()
		r.Needs.GPUs = 2
		job, own := submit(t, c, r), m.Client(owner, n)
		time.Sleep(10 * time.Second)
		devices, err := own.Devices(t.Context(), n.Key.ID())
		if err != nil || devices[0].Offer.Leases != 0 || devices[1].Offer.Leases != 1 || devices[2].Offer.Leases != 1 {
			t.Fatalf("devices %+v, want the task on the two cheapest: %v", devices, err)
		}
		_, err = m.Client(m.Tenant, n).Devices(t.Context(), n.Key.ID())
		denied(t, "lists a node's devices", err)
		sensors[2].set(policy.SensorReading{Processes: 1}, nil)
		e := first(until(t, c, job, wire.Ended), wire.Settled)
		if e.Receipt == nil || e.Attempt != 2 || e.Receipt.Value.Before == nil ||
			e.Receipt.Value.Device.Model != "rtx4090" {
			t.Errorf("settled %+v, want a resumed second attempt at the rate of the rtx4090", e)
		}
		m.Verify()
	})
}

// A step module gets notice of a shutdown before its first periodic snapshot, so that its work is not repeated.
//
// Slow: it simulates a whole mesh.
func TestShutdownSnapshotsEveryStepModule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cheap := seller(10, 0)
		m := meshtest.New(t, cheap, seller(20, 0))
		c, r := m.FundedClient(), steps(30)
		r.Module = meshtest.Guest{Steps: 30, Pause: time.Second, Spin: 1_000_000, Saves: true}.Wasm()
		job := submit(t, c, r)
		time.Sleep(10 * time.Second)
		cheap.Stop()
		if e := first(until(t, c, job, wire.Ended), wire.Settled); e.Receipt == nil || e.Receipt.Value.Before == nil {
			t.Errorf("settled %+v, want a resumed run", e)
		}
	})
}

// Slow: it simulates a whole mesh.
func TestOwnerReclaimsOneOfSeveralDevices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, sensors := server()
		m := meshtest.New(t, n)
		c, r := m.FundedClient(), steps(30)
		r.Shards = 3
		job := submit(t, c, r)
		time.Sleep(10 * time.Second)
		sensors[1].set(policy.SensorReading{Processes: 1}, nil)
		models, lost, paid := settledOn(t, c, job)
		if strings.Contains(models, "a100") || len(strings.Fields(models)) != 3 || lost != 1 {
			t.Errorf("settled on %s after %d losses, want only the task on the a100 to move", models, lost)
		}
		spent := jobInfo(t, c, job).Spent
		if spent <= paid {
			t.Errorf("the job has cost %v, which leaves out the displaced attempt's interim receipt", spent)
		}
		paid = spent
		checkBalances(t, m, c, paid, map[*meshtest.Node]record.Amount{n: paid})
		m.Verify()
	})
}
