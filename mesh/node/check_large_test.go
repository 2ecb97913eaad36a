package node_test

import (
	"context"
	"testing"
	"testing/synctest"

	"idlemesh/gpu"
	"idlemesh/gpu/kernel"
	"idlemesh/mesh/meshtest"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// An untestedGPU has not passed the self-test, so its traces are tolerant.
type untestedGPU struct{ gpu.Backend }

func (g untestedGPU) Info() kernel.Info {
	info := g.Backend.Info()
	info.Backend = "opencl"
	return info
}

func inexactSeller(cheat meshtest.Cheat) *meshtest.Node {
	n := cpuSeller(1, nil)
	n.Config.Workers.Start = func(ctx context.Context) (*sandbox.Process, error) {
		return worker.InProcessWith(ctx, func(_ string, quota uint64) (*gpu.Device, error) {
			return gpu.New(untestedGPU{cheat.Backend(quota)}, quota), nil
		})
	}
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
