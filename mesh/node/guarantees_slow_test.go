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

// A job that expires before it finds a provider is refunded. Expiry does not stop a job that is already running.
//
// Slow: It simulates heartbeats until its jobs expire.
func TestExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one := seller(10, 0)
		one.Config.Policy.Slots = 1
		m := meshtest.New(t, one)
		c := m.FundedClient()
		r := steps(300)
		r.Expires = time.Minute
		runs := submit(t, c, r)
		until(t, c, runs, wire.Leased)
		r.Expires = 90 * time.Second
		waits := submit(t, c, r)
		begin := time.Now()
		ended := first(until(t, c, waits, wire.Ended), wire.Ended)
		if d := time.Since(begin); ended.Reason != record.Expired || d < 90*time.Second || d > 92*time.Second {
			t.Errorf("%v after %v", ended.Reason, d)
		}
		all := until(t, c, runs, wire.Ended)
		settled := first(all, wire.Settled)
		if e := first(all, wire.Ended); e.Reason != record.Finished {
			t.Errorf("the one that ran ended with %v", e.Reason)
		}
		checkBalances(t, m, c, settled.Price, map[*meshtest.Node]record.Amount{one: settled.Price})
		m.Verify()
	})
}
