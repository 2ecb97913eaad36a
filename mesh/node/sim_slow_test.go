//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// After a graceful restart or a crash, the gateway reconnects to the tasks that are still running. The tenant is
// charged once for each task.
//
// Slow: It runs a mesh for each length of the outage, with and without the provider.
func TestGatewayReattachesAfterRestart(t *testing.T) {
	for name, away := range map[string]time.Duration{
		"at once": 0, "after a while": 20 * time.Second, "when the run is over": 2 * time.Minute,
	} {
		for _, dies := range []bool{false, true} {
			if dies {
				name += ", killed"
			}
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					m := meshtest.New(t, seller(10, 0), seller(20, 0))
					c := m.FundedClient()
					job := submit(t, c, steps(60))
					until(t, c, job, wire.Progress)
					m.Gate.Cut(dies)
					m.Gate.Stop()
					m.Gate.Cut(false)
					time.Sleep(away)
					m.Gate.Start()
					c = m.Client(m.Tenant)
					all := until(t, c, job, wire.Ended)
					settled, ended := first(all, wire.Settled), first(all, wire.Ended)
					if settled.Node != m.Sellers[0].Key.ID() || settled.Attempt != 1 ||
						ended.Reason != record.Finished {
						t.Errorf("settled %+v, ended %+v", settled, ended)
					}
					checkBalances(t, m, c, settled.Price, map[*meshtest.Node]record.Amount{m.Sellers[0]: settled.Price})
					m.Verify()
				})
			})
		}
	}
}
