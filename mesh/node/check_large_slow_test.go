//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
)

// slowReferenceMesh returns a mesh in which 100 calls of an Adder are 15 seconds of work.
func slowReferenceMesh(t *testing.T, sellers ...*meshtest.Node) *meshtest.Mesh {
	for _, s := range sellers {
		s.Config.Workers.Device = "cpu"
	}
	return meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Params: func(p *record.Params) {
		d := record.ParamsAt(record.LatestLevel)
		p.Fee, p.Newcomers, p.Bandwidth = d.Fee, d.Newcomers, 5000
	}}, sellers...)
}

func awaitCheck(t *testing.T, c *client.Client, job record.Ref) client.CheckReport {
	t.Helper()
	for range 100 {
		time.Sleep(10 * time.Second)
		if checks := orFatal(c.Checks(t.Context(), job))(t).Verdicts; len(checks) > 0 {
			return checks[0]
		}
	}
	t.Fatalf("no check: %+v", jobInfo(t, c, job))
	return client.CheckReport{}
}

// Slow: Its tasks must be too large for the gateway to check itself.
func TestLargeTasksAreChecked(t *testing.T) {
	honest := meshtest.Cheat(meshtest.Call.Honest)
	skips := meshtest.Cheat(func(meshtest.Call) error { return nil })
	quits := skips.When(func(c meshtest.Call) bool { return c.Index > 50 })
	for name, tc := range map[string]struct {
		seller   *meshtest.Node
		checkers []meshtest.Cheat
		want     record.CheckResult
	}{
		"the only provider is honest":      {cpuSeller(1, nil), nil, record.CheckPassed},
		"the only provider cheats":         {cpuSeller(1, quits), nil, record.CheckFailed},
		"inexact and honest":               {inexactSeller(honest), []meshtest.Cheat{nil}, record.CheckClose},
		"inexact, and its checker is bad":  {inexactSeller(honest), []meshtest.Cheat{quits}, record.CheckClose},
		"inexact, and two checkers object": {inexactSeller(quits), []meshtest.Cheat{nil, nil}, record.CheckSuspect},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sellers := []*meshtest.Node{tc.seller}
				for _, cheat := range tc.checkers {
					sellers = append(sellers, cpuSeller(1, cheat))
				}
				m := slowReferenceMesh(t, sellers...)
				c := m.FundedClient()
				for _, n := range sellers[1:] {
					passProbation(t, c, n)
					n.Stop() // A checker must not win the task.
				}
				r, _ := adding(10, 10, 20*time.Second)
				if len(tc.checkers) > 0 { // The job would otherwise wait for one of these exact nodes.
					r.Needs.Model = "test"
				}
				job := submit(t, c, r)
				time.Sleep(time.Minute)
				for _, n := range sellers[1:] {
					n.Start()
				}
				got := awaitCheck(t, c, job)
				hired := len(tc.checkers) > 0 && tc.checkers[0] == nil
				if got.Provider != tc.seller.Key.ID() || got.Result != tc.want || (got.Refund > 0) != tc.want.Refunds() ||
					(got.Checker != record.NodeID{}) != hired {
					t.Errorf("%+v", got)
				}
				m.Verify()
			})
		})
	}
}

// At the usual rate, one of the 60 tasks would be checked. The expected number is 24, with a standard deviation of 4.
//
// Slow: it simulates a whole mesh.
func TestInexactResultsAreSampledMoreOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := inexactSeller(meshtest.Call.Honest)
		c := checkedMesh(t, 1, 1, n).FundedClient()
		passProbation(t, c, n)
		r, _ := adding(1, 1, 0)
		r.Shards, r.MaxTotal = 60, meshtest.Price
		job := submit(t, c, r)
		watchToEnd(t, c, job)
		if checks := orFatal(c.Checks(t.Context(), job))(t).Verdicts; len(checks) < 7 {
			t.Errorf("%d tasks were checked", len(checks))
		}
	})
}
