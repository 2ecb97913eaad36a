package marketsim

import (
	"math"
	"testing"

	"idlemesh/ledger/record"
)

// On one node, a silver job displaces a bronze job that cannot be saved. The bronze job pays for the minutes that it
// lost, and again for its whole run.
func TestDisplacedTaskPaysForItsLostWork(t *testing.T) {
	s := Scenario{Epoch, []machine{idle(1, 100_000, 0, day)}, []arrival{job(1, 0, hour), job(2, 28*minute, hour)}}
	tasks := must(s.runTiers(t.Context(), false, 2))
	bronze, silver := tasks[0], tasks[1]
	if bronze.Terms.Tier != record.Bronze || bronze.style != unsaved || bronze.preempted != 1 || bronze.remaining > 0 {
		t.Fatalf("the first task ended as %+v", bronze)
	}
	if want := 2*minute + 15_001; silver.waited != want {
		t.Errorf("the silver task waited %d ms, want %d", silver.waited, want)
	}
	if ratio := float64(record.Silver.Markup(bronze.paid)) / float64(silver.paid); math.Abs(ratio-1.5) > .05 {
		t.Errorf("bronze paid for %.2f times as much work as silver, want 1.5", ratio)
	}
}

// Without contention the tiers differ only in their rate and their rent.
func TestTiersDifferOnlyInRateAndRentOnAnIdleMarket(t *testing.T) {
	s := Scenario{Until: Epoch + day, nodes: []machine{idle(1, 100_000, 0, 2*day), idle(2, 200_000, 0, 2*day)}}
	for i := range byte(8) {
		s.jobs = append(s.jobs, job(i+1, record.Millis(i)*2*hour, hour))
	}
	o := must(s.compareTiers(t.Context(), false))
	bronze, gold := o.of[record.Bronze], o.of[record.Gold]
	if o.unfinished > 0 || math.Abs(bronze.batch/gold.batch-.65) > .001 ||
		math.Abs(bronze.services/gold.services-.65/2) > .001 {
		t.Errorf("bronze %+v, gold %+v, %d unfinished", bronze, gold, o.unfinished)
	}
}
