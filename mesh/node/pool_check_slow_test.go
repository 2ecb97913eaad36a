//go:build slow

package node_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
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

// Slow: It runs pools and recomputes their ranks.
func TestMessagesOfALostRankAreChecked(t *testing.T) {
	for want, change := range map[record.CheckResult]byte{record.CheckPassed: 0, record.CheckTainted: 1} {
		t.Run(want.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testLostRank(t, change, want) })
		})
	}
}

// Slow: It runs pools and recomputes their ranks.
func TestMessagesOfARankThatClaimsNoWorkAreChecked(t *testing.T) {
	for want, change := range map[record.CheckResult]byte{record.CheckPassed: 0, record.CheckTainted: 1} {
		forger := meshtest.Forger{
			Respond: func(b []byte) []byte {
				if len(b) > 1<<10 {
					b[len(b)-1] ^= change
				}
				return b
			},
			Result: func(r *sandbox.Result) { *r = sandbox.Result{End: sandbox.Trapped} },
		}
		t.Run(want.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if v := checkPool(t, forger, func(*meshtest.Mesh) {}); v[0].Result != 0 || v[1].Result != want {
					t.Errorf("the verdicts are %+v", v)
				}
			})
		})
	}
}

// testLostRank has a rank add a change to its gradients, and end without a receipt.
func testLostRank(t *testing.T, change byte, want record.CheckResult) {
	var isLost atomic.Bool
	forger := meshtest.Forger{
		Respond: func(b []byte) []byte {
			if len(b) > 1<<10 && !isLost.Load() {
				b[len(b)-1] ^= change
			}
			return b
		},
		Result: func(r *sandbox.Result) {
			if !isLost.Swap(true) {
				r.End = sandbox.NodeLost
			}
		},
	}
	sellers := singleSlotSellers(2)
	sellers[0].Config.Workers.Start = forger.Around(worker.InProcess)
	m := meshtest.New(t, sellers...)
	c := m.FundedClient()
	job := submit(t, c, client.Request{
		Module: meshtest.SteppedAllReduces(4, 1000), MaxPrice: meshtest.Price, MaxTotal: meshtest.Price,
		Pool: true, Elastic: true, Shards: 2, Retries: 1, Verify: true,
	})
	watchToEnd(t, c, job)
	verdicts := orFatal(c.Checks(t.Context(), job))(t).Verdicts
	// A pool ends with its first tainted result, so the lost rank may get no second attempt.
	i := slices.IndexFunc(verdicts, func(v client.CheckReport) bool { return v.Attempt == 2 || v.Result.Rejects() })
	if i < 0 || verdicts[i].Result != want {
		t.Errorf("the verdicts are %+v", verdicts)
	}
	m.Verify()
}
