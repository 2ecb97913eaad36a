package node_test

import (
	"testing"
	"time"

	"idlemesh/mesh/client"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/pool"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
	"idlemesh/sandbox/worker"
)

// checkPool runs an elastic pool of two ranks, the first of whose providers has a forger. It returns the verdicts on
// that provider and on the other.
func checkPool(t *testing.T, forger meshtest.Forger, prepare func(*meshtest.Mesh)) (verdicts [2]client.CheckReport) {
	const steps, spin = 8, 10_000_000 // Each rank commits to its state a few times.
	sellers := singleSlotSellers(2)
	sellers[0].Config.Workers.Start = forger.Around(worker.InProcess)
	m := meshtest.New(t, sellers...)
	prepare(m)
	c := m.FundedClient()
	job := submit(t, c, client.Request{
		Module: meshtest.SteppedAllReduces(steps, spin), MaxPrice: meshtest.Price, MaxTotal: meshtest.Price,
		Pool: true, Elastic: true, Shards: 2, Retries: 1,
	})
	lease := first(watchToEnd(t, c, job), wire.Settled).Receipt.Value.Lease
	stranger := m.Endpoint(meshtest.NewKey(t))
	q := wire.MessageRequest{Lease: lease, Digest: trace.DigestOf(pool.Restart(0))}
	if _, err := wire.Call(t.Context(), stranger, m.Gate.Key.ID(), wire.PoolMessage, q); !wire.Is(err, wire.Denied) {
		t.Errorf("a stranger that asks for a message gets %v", err)
	}
	time.Sleep(10 * time.Minute)
	for _, v := range orFatal(c.Checks(t.Context(), job))(t).Verdicts {
		for i, s := range sellers {
			if v.Provider == s.Key.ID() {
				verdicts[i] = v
			}
		}
	}
	m.Verify()
	return verdicts
}

// stallWholeRuns gives a mesh a gateway that is too slow to recompute a whole task within its first minute.
func stallWholeRuns(m *meshtest.Mesh) {
	m.Gate.Tamper(meshtest.Forger{Stalls: func(s sandbox.Spec) bool {
		return s.Limits.Wall < uint64(check.IntervalLimit.Milliseconds())
	}}.Around(worker.InProcess))
}
