//go:build slow

package check_test

import (
	"math/rand/v2"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/check"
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

// Slow: This campaign recomputes many random runs, and some of them several times.
func TestHonestInexactRunsPass(t *testing.T) {
	b, rng := inexactBench(t, rounding(1)), rand.New(rand.NewPCG(1, 1))
	for i := range *honestRuns {
		if v := b.judge(t.Context(), b.body(randomProgram(rng, exactOps...)), nil); v.Result != record.CheckClose {
			t.Errorf("run %d: %+v", i, v)
		}
	}
}

// Slow: This campaign recomputes a segment of many random runs.
func TestHonestSegmentsPass(t *testing.T) {
	b, rng := newPartsBench(t, worker.InProcess), rand.New(rand.NewPCG(1, 1))
	for i := range *honestRuns {
		p := randomProgram(rng, exactOps...)
		p.Steps += 2
		task := b.provide(t.Context(), b.body(p), nil)
		s, _ := check.DrawSegment(task.segments(t), rng.Uint64N)
		if v := b.checkSegment(task, s); v.Result != record.CheckPassed {
			t.Fatalf("run %d, segment %+v: %+v", i, s, v)
		}
	}
}
