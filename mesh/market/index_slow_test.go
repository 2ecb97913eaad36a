//go:build slow

package market

import (
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/ledger/record"
)

// Slow: it repeats every query with a linear scan.
func TestIndexEqualsLinearScan(t *testing.T) {
	const nodes, rounds = 2000, 400
	r, b := rand.New(rand.NewPCG(3, 4)), NewBook(record.DefaultParams(), 0)
	// Start just before midnight, so that the day changes and adverts expire during the test.
	at, found := now/day*day+day-20_000, 0
	for i := range nodes {
		advertiseRandom(t, b, r, at, i, 20_000)
	}
	for round := range rounds {
		at += 100
		for range 10 {
			advertiseRandom(t, b, r, at, r.IntN(nodes), 20_000)
			b.SetRTT(wideID(r.IntN(nodes)), record.Millis(r.IntN(50)))
			b.Suspend(wideID(r.IntN(nodes)), at+1000)
		}
		k := task()
		k.Work, k.Terms.MaxPrice = record.Work(r.Int64N(3*hour)), record.Amount(100_000+r.IntN(400_000))
		k.Terms.Needs = []record.Needs{{}, {Region: "EU"}, {Model: "rtx", VRAM: 20 << 30}, {Near: id(1), MaxRTT: 60},
			{Reliability: 950_000}, {Node: wideID(r.IntN(nodes))}}[r.IntN(6)]
		q, most := &queue{
			tasks: []*Task{&k}, declined: map[record.NodeID]bool{wideID(r.IntN(nodes)): true},
		}, 1+r.IntN(60)
		want := ids(b.census(at, k, b.candidates(at), q.declined).fits)
		want = want[:min(most, len(want))]
		b.reindex(at)
		if got := b.cheapest(at, q, most); !slices.EqualFunc(got, want,
			func(c Candidate, id record.NodeID) bool { return c.ID == id }) {
			t.Fatalf("round %d, %+v: the index (%d nodes) and a linear scan (%d nodes) disagree",
				round, k.Terms.Needs, len(got), len(want))
		}
		if len(want) > 0 {
			found++
			b.Leased(at, record.Ref{byte(round)}, want[0], k)
		}
		b.Ended(at, record.Ref{byte(round - 9)}, round%2 == 0)
	}
	if found < rounds/2 {
		t.Errorf("only %d of %d searches had anything to find", found, rounds)
	}
}
