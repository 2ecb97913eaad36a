package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// The test gracefully restarts a single-node mesh several times. The tasks must continue under their existing leases
// and be charged once. A restart must not use up a retry or trigger a backoff.
func TestGracefulRestartCostsNoAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t)
		m.Gate.Stop()
		m.Gate.Config.Provider = true
		m.Gate.Start()
		c := m.FundedClient()
		r := steps(20)
		r.Retries, r.Shards, r.MaxTotal = 0, 2, 100*record.Credit
		job := submit(t, c, r)
		// Wait until both tasks are running before stopping the node. A task that has a lease but has not started
		// would lose that lease in the restart.
		for seen := map[uint32]bool{}; len(seen) < 2; time.Sleep(100 * time.Millisecond) {
			for _, e := range until(t, c, job, wire.Progress) {
				if e.Kind == wire.Progress {
					seen[e.Shard] = true
				}
			}
		}
		for range 3 {
			until(t, c, job, wire.Progress)
			m.Gate.Stop()
			m.Gate.Start()
			c = m.Client(m.Tenant)
		}
		begin := time.Now()
		all := until(t, c, job, wire.Ended)
		if e := first(all, wire.Ended); e.Reason != record.Finished || time.Since(begin) > 30*time.Second {
			t.Errorf("ended %v, %v after %v", e.Reason, e.Err, time.Since(begin))
		}
		n := entries(t, c, job)
		if n[record.TypeLease] != 2 || n[record.TypeSettle] != 2 || n[record.TypeCut] != 0 {
			t.Errorf("the log has %v", n)
		}
		var paid record.Amount
		for _, e := range all {
			if e.Kind == wire.Settled {
				paid += e.Price
			}
		}
		if b, err := c.Balance(t.Context(), m.Gate.Key.ID()); err != nil || b.Earned != paid || paid == 0 {
			t.Errorf("earned %v of %v, %v", b.Earned, paid, err)
		}
		m.Verify()
	})
}

// RPCs between a node's own roles do not count as activity.
func TestInternalRPCsDoNotPreventIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t)
		m.Gate.Stop()
		m.Gate.Config.Provider = true
		m.Gate.Start()
		time.Sleep(3 * time.Minute)
		if since, idle := m.Gate.Idle(); !idle || time.Since(since) < 2*time.Minute {
			t.Errorf("idle %v, for %v", idle, time.Since(since))
		}
	})
}
