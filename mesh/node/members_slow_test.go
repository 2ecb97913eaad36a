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

// The removed gateway keeps running, and the tenant submits another job before it learns of the membership change.
//
// Slow: It simulates the heartbeats of several keepers through a membership change.
func TestJobsOutliveTheRemovalOfTheirGateway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 3, Gateways: 2, Separate: true},
			seller(10, 0), seller(20, 0))
		c := m.FundedClient()
		running := submit(t, c, steps(40))
		until(t, c, running, wire.Leased)
		setGateways(t, m, m.Keepers[0])
		late := submit(t, c, steps(2))
		checkRanOnce(t, c, running)
		checkRanOnce(t, c, late)
		checkAudit(t, c, late)
		m.Verify()
	})
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestClientFindsGatewayAddedAfterItsOwnDied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 2, Separate: true}, seller(10, 0))
		connecting, submitting, added := m.FundedClient(), m.Client(m.Tenant), m.Keepers[0]
		setGateways(t, m, m.Gate)
		must(t, connecting.RefreshMembers(t.Context()))
		must(t, submitting.RefreshMembers(t.Context()))
		checkRanOnce(t, submitting, submit(t, submitting, steps(20)))
		m.Gate.Crash()
		setGateways(t, m, added)
		added.Stop() // An added gateway starts after the change, and then waits for the providers' adverts.
		added.Start()
		if err := connecting.Connect(t.Context()); err != nil || connecting.Gateway() != added.ID() {
			t.Errorf("connected to %s, want %s: %v", connecting.Gateway().Short(), added.ID().Short(), err)
		}
		checkRanOnce(t, submitting, submit(t, submitting, steps(2)))
	})
}

// The first keeper starts Raft while it runs a job, and then keeps its Raft state across a restart.
//
// Slow: it simulates a whole mesh.
func TestJobOutlivesTheStartOfReplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		job := submit(t, c, steps(3))
		until(t, c, job, wire.Leased)
		must(t, changeMembers(t, m, c, func(next *record.Membership) {
			next.Keepers = append(next.Keepers, record.Member{Key: meshtest.NewKey(t).PublicKey()})
		}))
		checkRanOnce(t, c, submit(t, c, steps(1)))
		checkRanOnce(t, c, job)
		m.Gate.Stop()
		m.Gate.Start()
		time.Sleep(15 * time.Second)
		checkRanOnce(t, c, submit(t, c, steps(1)))
		m.Verify()
	})
}
