//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
)

// Slow: It runs pools and recomputes their ranks.
func TestRanksOfAPoolAreChecked(t *testing.T) {
	lastByte := func(b []byte) []byte {
		if len(b) > 1<<10 {
			b[len(b)-1] ^= 1
		}
		return b
	}
	for name, tc := range map[string]struct {
		forger meshtest.Forger
		want   record.CheckResult
	}{
		"honest":           {meshtest.Forger{}, record.CheckPassed},
		"another sum":      {meshtest.Forger{Receive: lastByte}, record.CheckFailed},
		"another gradient": {meshtest.Forger{Respond: lastByte}, record.CheckFailed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v := checkPool(t, tc.forger, stallWholeRuns)
				if v[0].Result != tc.want || v[1].Result != record.CheckPassed || v[1].Parts < 2 {
					t.Errorf("the verdicts are %+v", v)
				}
			})
		})
	}
}

// Slow: it simulates a whole mesh.
func TestPoolThatOutgrowsTheQuotaIsPaidUnchecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := checkPool(t, meshtest.Forger{}, func(m *meshtest.Mesh) {
			m.Gate.Stop()
			m.Gate.Config.Quota = 1 << 20 // The ranks are sent about twice as much.
			m.Gate.Start()
		})
		if v[0].Result != record.CheckSkipped || v[1].Result != record.CheckSkipped {
			t.Errorf("the verdicts are %+v", v)
		}
	})
}
