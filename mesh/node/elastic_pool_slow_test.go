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

// Slow: It simulates an hour of a mesh.
func TestTaskResumesAfterItsFirstHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, singleSlotSellers(2)...)
		c, r := m.FundedClient(), reportingSteps(14, 5*time.Minute)
		r.Limits.Wall, r.Retries = uint64(2*time.Hour/time.Millisecond), 1
		job := submit(t, c, r)
		node := first(until(t, c, job, wire.Leased), wire.Leased).Node
		time.Sleep(62 * time.Minute)
		m.Seller(node).Cut(true)
		time.Sleep(2 * time.Minute)
		for task, err := range c.Tasks(t.Context(), job) {
			must(t, err)
			if task.Attempt != 2 {
				t.Errorf("the task is %s in attempt %d", task.State, task.Attempt)
			}
		}
	})
}

// Slow: It repeats on a whole mesh what package rendezvous tests.
func TestElasticPoolGivesUpOnARankThatCannotBeReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, job := startElasticPool(t, 3)
		began := time.Now()
		_, exitCodes := awaitRanks(t, m.Client(m.Tenant), job, 2)
		waited := time.Since(began)
		last := exitCodes[len(exitCodes)-1]
		if last != meshtest.ExitCallFailed || waited < 10*time.Minute || waited > 12*time.Minute {
			t.Errorf("exit codes %v after %v of simulated time", exitCodes, waited)
		}
	})
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestElasticPoolOutlivesARankAndItsGateway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, job := startElasticPool(t, 4)
		time.Sleep(time.Minute)
		m.Gate.Crash()
		m.Gate.Restart()
		c := m.Client(m.Tenant)
		if e := first(watchToEnd(t, c, job), wire.Ended); e.Reason != record.Finished {
			t.Fatalf("ended %v, %v", e.Reason, e.Err)
		}
		attempts, exitCodes := awaitRanks(t, c, job, 3)
		if !slices.Equal(attempts, []int{2, 1, 1}) || !slices.Equal(exitCodes, []int{0, 0, 0}) {
			t.Errorf("attempts %v with exit codes %v", attempts, exitCodes)
		}
	})
}
