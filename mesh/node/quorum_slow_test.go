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

// awaitLeader waits for a leader to be elected and returns its node.
func awaitLeader(t *testing.T, m *meshtest.Mesh) *meshtest.Node {
	t.Helper()
	c := m.Client(m.Tenant)
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		for k, err := range c.Keepers(t.Context()) {
			if err != nil || !k.Leads {
				continue
			}
			for _, n := range append([]*meshtest.Node{m.Gate}, m.Keepers...) {
				if n.Key.ID() == k.ID {
					return n
				}
			}
		}
	}
	t.Fatal("no leader was elected")
	return nil
}

// A running job survives the failure of one keeper, whether that is the leader or a follower. The job is charged
// once, and every keeper's copy of the ledger passes verification.
//
// Slow: Each case simulates over a minute of heartbeats among three keepers.
func TestJobSurvivesKeeperLoss(t *testing.T) {
	for name, leading := range map[string]bool{"leader": true, "follower": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := meshtest.NewQuorum(t, 3, seller(10, 0), seller(20, 0))
				c := m.FundedClient()
				job := submit(t, c, steps(60))
				until(t, c, job, wire.Progress)
				lead, lost := awaitLeader(t, m), m.Keepers[0]
				// The test may disconnect the leader, but the gateway must stay up. Force new elections until the
				// leader is not the gateway's node.
				for ; lead == m.Gate; lead = awaitLeader(t, m) {
					m.Gate.Cut(true)
					time.Sleep(3 * time.Second)
					m.Gate.Cut(false)
				}
				if leading != (lead == lost) {
					lost = m.Keepers[1]
				}
				lost.Cut(true)
				all := until(t, c, job, wire.Ended)
				settled, ended := first(all, wire.Settled), first(all, wire.Ended)
				if ended.Reason != record.Finished || settled.Price == 0 {
					t.Errorf("settled %+v, ended %+v", settled, ended)
				}
				if _, err := c.Prove(t.Context(), settled.Entry); err != nil {
					t.Errorf("prove: %v", err)
				}
				lost.Cut(false)
				time.Sleep(time.Minute)
				checkBalances(t, m, c, settled.Price, map[*meshtest.Node]record.Amount{m.Sellers[0]: settled.Price})
				m.Verify()
			})
		})
	}
}
