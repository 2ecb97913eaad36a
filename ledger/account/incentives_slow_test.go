//go:build slow

package account_test

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/market/verify"
)

var incentiveSeeds = flag.Int("incentive-seeds", 6, "number of seeds in TestCheatingEarnsLessThanHonesty")

// decisiveSeeds is the number of seeds for a strategy that a shorter run cannot tell from honesty.
const decisiveSeeds = 16

// A role is the party whose profit a strategy is meant to raise.
type role int

const (
	asProvider role = iota
	asChecker
	asGateway
)

// A strategy is a way to deviate from honesty. Its zero value is honest.
type strategy struct {
	name string
	role role
	// cheats reports whether the provider computes a task wrongly, and saves is the share of the cost that this avoids.
	cheats func(e *economy, o offer) bool
	saves  float64
	// misses is the probability that a check of a wrong result examines only parts that are right.
	misses float64
	// A response that was delivered but is not in the trace always causes a check.
	untraced bool
	// quits reports whether the provider leaves a task unfinished, after it has done the given share of the work.
	quits func(e *economy, o offer) bool
	does  float64
	// A provider that inflates its heartbeats tries to be paid for them, and a slow one signs an interim receipt.
	inflates, slow bool
	// lie changes the provider's advert, and refute records the result of the test of that claim.
	lie    func(*record.Advert)
	refute func(*market.Evidence)

	bond record.Amount
	// A provider that gives an excuse with a wrong result is refunded but not fined.
	constrained bool
	inexact     bool // This excuse covers right results too, so the honest provider also has it.
	// The provider delivers no wrong result that is drawn.
	withholds bool
	// Draws are checked in parts, also those of the honest provider. That makes the probation of a new key cheap.
	inParts bool
	// The provider also sells to itself under new keys, and its own checker confirms those tasks.
	ownChecker bool

	newKeys, washes, lazyChecker, accuses bool
	colluders                             float64 // share of the checkers that confirm any result
}

func strategies() []strategy {
	always := func(*economy, offer) bool { return true }
	trusted := func(e *economy, _ offer) bool { return e.passed >= record.ProbationChecks }
	rarely := func(e *economy, o offer) bool { return trusted(e, o) && e.rng.IntN(20) == 0 }
	large := func(e *economy, o offer) bool { return trusted(e, o) && o.large() }
	patiently := func(e *economy, o offer) bool {
		return o.large() && verify.UnfinedRate(e.passed) == verify.UnfinedRate(math.MaxUint32)
	}
	return []strategy{
		{name: "noise", cheats: always},
		{name: "skipped layer", cheats: always, saves: 0.2},
		{name: "skipped matmuls", cheats: always, saves: 1.0 / 3},
		{name: "Q4 for Q8", cheats: always, saves: 0.5},
		{name: "another model", cheats: always, saves: 1},
		{name: "large jobs only", cheats: func(_ *economy, o offer) bool { return o.large() }, saves: 1},
		{name: "after earning trust", cheats: trusted, saves: 1},
		{name: "one job in 20", cheats: rarely, saves: 1},
		{name: "new keys", cheats: trusted, saves: 1, newKeys: true},
		{name: "30 % colluding checkers", cheats: rarely, saves: 1, colluders: 0.3},
		{name: "inflated speed", lie: func(a *record.Advert) { a.Device.Model = "RTX 4090" },
			refute: func(e *market.Evidence) { e.Speed = market.Disproved }},
		{name: "inflated memory", lie: func(a *record.Advert) { a.Device.VRAM = 80 << 30 },
			refute: func(e *market.Evidence) { e.Memory = market.Disproved }},
		{name: "false region", lie: func(a *record.Advert) { a.Region = "us" },
			refute: func(e *market.Evidence) { e.Region = market.Disproved }},
		{name: "one in 20, short of memory", cheats: rarely, saves: 1, constrained: true},
		{name: "one in 20, withheld when drawn", cheats: rarely, saves: 1, withholds: true},
		{name: "large jobs, withheld when drawn", cheats: large, saves: 1, withholds: true},
		{name: "large jobs withheld, new keys", cheats: large, saves: 1, withholds: true, newKeys: true},
		{name: "in parts, new keys", cheats: trusted, saves: 1, newKeys: true, inParts: true},
		{name: "in parts, all withheld, new keys", cheats: trusted, saves: 1, withholds: true, newKeys: true, inParts: true},
		{name: "in parts, large withheld, new keys", cheats: large, saves: 1, withholds: true, newKeys: true, inParts: true},
		{name: "in parts, few withheld, new keys", cheats: rarely, saves: 1, withholds: true, newKeys: true, inParts: true},
		{name: "inexact, one in 20", cheats: rarely, saves: 1, inexact: true},
		{name: "inexact, large jobs, colluders", cheats: large, saves: 1, inexact: true, colluders: 0.3},
		{name: "the same with new keys", cheats: large, saves: 1, inexact: true, colluders: 0.3, newKeys: true},
		{name: "the same at the lowest rate", cheats: patiently, saves: 1, inexact: true, colluders: 0.3},
		{name: "inflated heartbeats, honest receipt", inflates: true},
		{name: "one in 20 without a receipt", quits: rarely, does: 1, inflates: true},
		{name: "stalling on one in 20", quits: rarely, inflates: true},
		{name: "one in 20 far too slowly", quits: rarely, does: 0.02, slow: true},
		{name: "one answer in 10 differs from the trace", cheats: trusted, saves: 0.1, untraced: true},
		// A check of requests or samples examines between 8 and 64 of them.
		{name: "one answer or sample in 10, 8 examined", cheats: large, saves: 0.1, misses: math.Pow(0.9, 8)},
		{name: "one answer or sample in 10, 64 examined", cheats: large, saves: 0.1, misses: math.Pow(0.9, 64)},
		// A check of a fine-tune repeats the steps between two commitments, here ten or more.
		{name: "one step in 10 skipped", cheats: large, saves: 0.1, inParts: true},
		{name: "one interval in 10 skipped", cheats: large, saves: 0.1, misses: 0.9, inParts: true},
		{name: "wash trading", washes: true},
		{name: "wash trading with its own checker", ownChecker: true},
		{name: "lazy checker", role: asChecker, lazyChecker: true},
		{name: "false accuser", role: asGateway, accuses: true},
	}
}

// playSeeds runs a strategy once for each seed.
func playSeeds(t *testing.T, s strategy, records *signedTasks, seeds int) []outcome {
	outcomes := make([]outcome, seeds)
	var work sync.WaitGroup
	for part := range 4 {
		work.Go(func() {
			for seed := part; seed < len(outcomes); seed += 4 {
				outcomes[seed] = newEconomy(t, s, records, rand.New(rand.NewPCG(uint64(seed), 1))).run()
			}
		})
	}
	work.Wait()
	return outcomes
}

// meanOf returns the mean of n values, and the half-width of its 95 % confidence interval.
func meanOf(n int, value func(int) float64) (mean, margin float64) {
	var squares float64
	for i := range n {
		mean += value(i) / float64(n)
	}
	for i := range n {
		squares += (value(i) - mean) * (value(i) - mean)
	}
	return mean, 1.96 * math.Sqrt(squares/float64(n*(n-1)))
}

func medianDetection(outcomes []outcome) string {
	var times []record.Millis
	for _, o := range outcomes {
		times = append(times, o.detection)
	}
	slices.Sort(times)
	switch median := times[len(times)/2]; median {
	case 0:
		return "the first attempt"
	case undetected:
		return "-"
	default:
		return fmt.Sprintf("%.1f h", median.Duration().Hours())
	}
}

// Each strategy plays for 90 days against the ledger's rules, with the parameters of `mesh init`.
//
// Slow: This campaign simulates 90 days of each strategy with many seeds.
func TestCheatingEarnsLessThanHonesty(t *testing.T) {
	records, n := new(signedTasks), *incentiveSeeds
	played := map[[2]bool][]outcome{}
	baseline := func(s strategy, seeds int) []outcome {
		key := [2]bool{s.inexact, s.inParts}
		if len(played[key]) < seeds {
			played[key] = playSeeds(t, strategy{inexact: s.inexact, inParts: s.inParts}, records, seeds)
		}
		return played[key]
	}
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "strategy\tprofit, cr\thonest\tdifference\tmedian time to detection")
	compare := func(t *testing.T, s strategy) {
		got, honest := playSeeds(t, s, records, n), baseline(s, n)
		difference := func(i int) float64 { return got[i].profit[s.role] - honest[i].profit[s.role] }
		gain, margin := meanOf(n, difference)
		if gain+margin >= 0 && n < decisiveSeeds {
			got = playSeeds(t, s, records, decisiveSeeds)
			honest = baseline(s, decisiveSeeds)
			gain, margin = meanOf(decisiveSeeds, difference)
		}
		profit, _ := meanOf(len(got), func(i int) float64 { return got[i].profit[s.role] })
		fmt.Fprintf(table, "%s\t%.1f\t%.1f\t%.2f ± %.2f\t%s\n",
			s.name, profit, profit-gain, gain, margin, medianDetection(got))
		if gain+margin >= 0 {
			t.Errorf("%s gains %.2f ± %.2f credits", s.name, gain, margin)
		}
	}
	for _, s := range strategies() {
		t.Run(s.name, func(t *testing.T) { compare(t, s) })
	}
	table.Flush()
	t.Logf("%d seeds\n%s", n, &text)

	honest, bonded := baseline(strategy{}, n), playSeeds(t, strategy{bond: 10 * record.Credit}, records, n)
	without, marginWithout := meanOf(n, func(i int) float64 { return 100 * honest[i].checkedShare })
	with, margin := meanOf(n, func(i int) float64 { return 100 * bonded[i].checkedShare })
	t.Logf("after day %d, checks repeat %.2f ± %.2f %% of the work with a bond of 10 cr, and %.2f ± %.2f %% without",
		establishedDay, with, margin, without, marginWithout)
	if max(with-margin, without-marginWithout) > 5 {
		t.Error("checks cost more than 5 % of an established provider's work")
	}
}
