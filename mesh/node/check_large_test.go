package node_test

import (
	"testing"
	"testing/synctest"

	"idlemesh/mesh/meshtest"
)

// inexactSeller returns a provider whose GPU has not passed the self-test, so its traces are tolerant.
func inexactSeller(cheat meshtest.Cheat) *meshtest.Node {
	n := cpuSeller(1, nil)
	n.Config.Workers.Start = cheat.StartAsGPU
	return n
}

// At the usual rate, one of the 60 tasks would be checked. The expected number is 24, with a standard deviation of 4.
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
