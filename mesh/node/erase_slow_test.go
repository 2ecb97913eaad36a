//go:build slow

package node_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// Slow: its simulation of a whole mesh takes about a second or more.
func TestNoRetentionErasesEveryCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewGateways(t, 2, singleSlotSellers(2)...)
		c, holders := m.FundedClient(), append([]*meshtest.Node{m.Gate, m.Keepers[0]}, m.Sellers...)
		kept, erased := runToEnd(t, c, false), runToEnd(t, c, true)
		var before []int
		for _, n := range holders {
			before = append(before, kept.copiesOn(t, n))
			if erased.copiesOn(t, n) < 4 {
				t.Fatalf("node %s has %d blobs before the erasure", n.Key.ID().Short(), erased.copiesOn(t, n))
			}
		}
		stranger := m.Endpoint(meshtest.NewKey(t))
		denied(t, "erases",
			callError(t.Context(), stranger, m.Gate.Key.ID(), wire.Erase, wire.JobQuery{Job: erased.ref}))
		denied(t, "forgets",
			callError(t.Context(), stranger, m.Sellers[0].Key.ID(), wire.Forget, wire.ForgetRequest{Job: erased.ref}))
		// Each node must know what to erase after a restart.
		for _, n := range holders[1:3] {
			n.Stop()
			n.Start()
		}
		time.Sleep(15 * time.Second)
		if e, err := c.Erase(t.Context(), erased.ref, erased.terms); err != nil || len(e.Pending) > 0 || e.Shared > 0 {
			t.Fatalf("Erase = %+v, %v", e, err)
		}
		for i, n := range holders {
			if left, other := erased.copiesOn(t, n), kept.copiesOn(t, n); left > 0 || other != before[i] {
				t.Errorf("node %d has %d erased blobs, and %d of the other job's %d", i, left, other, before[i])
			}
		}
	})
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestOfflineProviderErasesWhenRetentionEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, singleSlotSellers(2)...)
		c, offline := m.FundedClient(), m.Sellers[0]
		j := runToEnd(t, c, true)
		offline.Crash()
		e, err := c.Erase(t.Context(), j.ref, j.terms)
		if err != nil || !slices.Equal(e.Pending, []record.NodeID{offline.Key.ID()}) {
			t.Fatalf("Erase = %+v, %v", e, err)
		}
		m.Sellers[1].Stop()
		time.Sleep(time.Hour)
		offline.Restart()
		time.Sleep(15 * time.Second)
		if n := j.copiesOn(t, offline); n > 0 {
			t.Errorf("the provider still has %d blobs", n)
		}
	})
}

// The command `data warm` runs a pool of tasks that exit at once. The first to exit must not stop a slower download.
//
// Slow: it simulates a whole mesh.
func TestPoolOfEmptyTasksWarmsEveryProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sellers := singleSlotSellers(3)
		sellers[2].Delay = 60 * time.Millisecond
		m := meshtest.New(t, sellers...)
		c, r := m.FundedClient(), inputJob(3, 0, randomInput(2<<20))
		r.Pool, r.Retries = true, 0
		succeed(t, c, submit(t, c, r), 3)
	})
}
