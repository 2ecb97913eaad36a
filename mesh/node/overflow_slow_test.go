//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"
)

// A task on its tenant's own node has a rate of zero, which a provider that asks nothing can match.
//
// Slow: A provider must pass its probation, and the tasks must be large enough for the gateway to delegate a check.
func TestNoProviderChecksAJobThatNeverOverflows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own, stranger := cpuSeller(0, nil), cpuSeller(0, nil)
		m := checkedMesh(t, 1, 1, own, stranger)
		c := m.FundedClient()
		time.Sleep(30 * time.Second)
		passProbation(t, c, stranger)
		ownNode(t, c, own)
		for _, overflow := range []time.Duration{time.Hour, -1} {
			time.Sleep(30 * time.Second)
			r, _ := adding(125, 4000, 0)
			r.Verify, r.Overflow = true, overflow
			_, _, checks := outcomeOf(t, c, submit(t, c, r))
			if len(checks) != 1 || checks[0].Provider != own.Key.ID() || !checks[0].Result.Accepts() {
				t.Fatalf("overflow %v: got the checks %+v", overflow, checks)
			}
			if got, want := checks[0].Checker == stranger.Key.ID(), overflow >= 0; got != want {
				t.Errorf("overflow %v: checked by the stranger: %v, want %v", overflow, got, want)
			}
		}
		m.Verify()
	})
}
