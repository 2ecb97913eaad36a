//go:build slow

package check_test

import (
	"math/rand/v2"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/sandbox/worker"
)

// Slow: This campaign recomputes many random runs.
func TestHonestRunsPass(t *testing.T) {
	b, rng := newBench(t, worker.InProcess), rand.New(rand.NewPCG(1, 1))
	for i := range *honestRuns {
		if v := b.judge(t.Context(), b.body(randomProgram(rng, exactOps...)), nil); v.Result != record.CheckPassed {
			t.Fatalf("run %d: %+v", i, v)
		}
	}
}
