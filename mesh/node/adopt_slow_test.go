//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// Below LevelFailover, a delegated gateway takes over a dead gateway's job and reruns the task. Vouchers that were
// already in the ledger are still paid. When the first gateway restarts, it must not resume the job.
//
// Slow: It simulates minutes of heartbeats among three keepers.
func TestDelegatedGatewayRerunsTheTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 3, Gateways: 2, Level: record.LevelBase},
			seller(10, 0), seller(20, 0))
		c := m.FundedClient()
		r := steps(120)
		r.Delegates = []record.NodeID{m.Keepers[0].Key.ID()}
		job := submit(t, c, r)
		until(t, c, job, wire.Progress)
		time.Sleep(75 * time.Second)
		m.Gate.Cut(true)
		m.Gate.Stop()
		c = m.ClientOf(m.Keepers[0])
		time.Sleep(45 * time.Second)
		m.Gate.Cut(false)
		m.Gate.Start()
		all := until(t, c, job, wire.Ended)
		settled, ended := first(all, wire.Settled), first(all, wire.Ended)
		posted := vouchers(t, c, job)
		if len(posted) == 0 || settled.Attempt != 2 || ended.Reason != record.Finished {
			t.Fatalf("posted %+v, settled %+v, ended %+v", posted, settled, ended)
		}
		before := posted[len(posted)-1].Amount
		for _, v := range posted {
			if v.Epoch == 0 {
				before = v.Amount
			}
		}
		if before == 0 || ended.Price != before+settled.Price {
			t.Errorf("the job cost %v: %v before, %v after", ended.Price, before, settled.Price)
		}
		for x, err := range c.Tasks(t.Context(), job) {
			if err != nil || x.Price != ended.Price {
				t.Errorf("its task cost %v of %v, %v", x.Price, ended.Price, err)
			}
		}
		if b, err := c.Balance(t.Context(), c.ID()); err != nil || b.Free+ended.Price != 5*meshtest.Price {
			t.Errorf("the tenant has %v, %v", b.Free, err)
		}
		again := submit(t, m.Client(m.Tenant), client.Request{
			Module: meshtest.Guest{}.Wasm(), MaxPrice: meshtest.Price,
		})
		until(t, m.Client(m.Tenant), again, wire.Ended) // the first gateway still accepts new jobs
		m.Verify()
	})
}
