package market

import (
	"math/rand/v2"
	"testing"

	"idlemesh/ledger/record"
)

// tiered returns k tasks of a tier, whose price depends on that tier.
func tiered(k int, tier record.Tier) []Task {
	ts := tasks(k)
	for i := range ts {
		ts[i].Terms.Tier, ts[i].Tiered = tier, true
	}
	return ts
}

func TestBronzeCostsAtLeast30PercentLessThanGold(t *testing.T) {
	rng, sold := rand.New(rand.NewPCG(1, 2)), 0
	for range 5000 {
		var nodes []Candidate
		for n := range 1 + rng.IntN(5) {
			c := asking(n+1, []record.Amount{162_500, record.Amount(50_000 + rng.IntN(450_000))}[rng.IntN(2)])
			c.Standing.Good, c.RTT, c.Owner = rng.Uint64N(9)*ppm, record.Millis(rng.IntN(200)), id(100+rng.IntN(4))
			nodes = append(nodes, c)
		}
		of, bids := market(nodes...)
		k, limit := 1+rng.IntN(3), record.Amount(200_000+rng.IntN(400_000))
		var won, paid [record.Gold + 1]record.Amount
		for tier := record.Bronze; tier <= record.Gold; tier++ {
			ts := tiered(k, tier)
			ts[0].Terms.MaxPrice = limit
			res, err := Decide(ts, bids, of, record.Ref{1}, record.DefaultParams())
			if err != nil {
				t.Fatal(err)
			}
			for _, a := range res.Awards {
				if a.Rate < tier.Markup(a.Bid.Ask) || a.Rate > min(limit, 500_000) {
					t.Fatalf("%v: an ask of %v is paid %v under a limit of %v", tier, a.Bid.Ask, a.Rate, limit)
				}
				won[tier], paid[tier] = won[tier]+1, paid[tier]+a.Rate
			}
		}
		if won[record.Bronze] < won[record.Gold] {
			t.Fatalf("tasks placed, by tier: %d", won)
		}
		if won[record.Gold] > 0 && won[record.Gold] == won[record.Bronze] {
			sold++
			if gold := paid[record.Gold]; paid[record.Bronze] > gold*66/100 || paid[record.Silver] > gold*81/100 {
				t.Fatalf("paid, by tier: %v", paid)
			}
		}
	}
	if sold < 2500 {
		t.Errorf("only %d of the markets sold gold", sold)
	}
}

func TestHighFloorStillWinsBronzeAtItsAsk(t *testing.T) {
	c := asking(1, 400_000)
	c.Advert.Tiers = []record.Tier{record.Bronze, record.Silver, record.Gold}
	b := NewBook(record.DefaultParams(), 0)
	if err := b.Advert(now, c.ID, c.Advert); err != nil {
		t.Fatal(err)
	}
	b.SetRTT(c.ID, 1)
	if q := b.QuoteFor(now, tiered(1, record.Bronze)[0]); q.Low != 400_000 {
		t.Errorf("bronze: %+v", q)
	}
	gold := tiered(1, record.Gold)[0]
	if q := b.QuoteFor(now, gold); q.NoMatch == nil || q.NoMatch.Next() != "--tier bronze" {
		t.Errorf("gold: %+v", q)
	}
	highest := b.FitsAt(now, gold, c.ID, maxRate)
	if highest != HighestNewRate(record.Gold, 500_000) {
		t.Errorf("the node would fit at %v, want %v", highest, HighestNewRate(record.Gold, 500_000))
	}
	for ask, want := range map[record.Amount]bool{highest: true, highest + 1: false} {
		c := b.Candidate(now, c.ID)
		c.Advert.Ask = ask
		if CanStart(gold, c, now, b.params) != want {
			t.Errorf("an ask of %v fits gold: %v", ask, !want)
		}
	}
}

func TestDevicesAreRankedForTheJobsClass(t *testing.T) {
	p := record.DefaultParams()
	b := NewBook(p, 0)
	for n, bench := range []record.Bench{
		{Model: "RTX 4090", FLOPS: 62e12, Bandwidth: 1008e9}, {Model: "A100", FLOPS: 15e12, Bandwidth: 1935e9},
	} {
		a := good(n).Advert // Both ask the same for an hour.
		a.Device.Model, a.Device.Speed, a.Bench = bench.Model, bench.Speed(p), &record.Signed[record.Bench]{Value: bench}
		if err := b.Advert(now, id(n), a); err != nil {
			t.Fatal(err)
		}
	}
	for class, want := range map[record.Class]string{
		0: "RTX 4090", record.ComputeBound: "RTX 4090", record.MemoryBound: "A100",
	} {
		job := tiered(1, record.Bronze)[0]
		job.Terms.Needs.Class = class
		offers := b.OffersFor(now, job)
		if offers[0].Device.Model != want {
			t.Errorf("%v: the offers are %+v", class, offers)
		}
		if q := b.QuoteFor(now, job); q.Low != offers[1].Rate {
			t.Errorf("%v: the price is %v, want the second ask of %v", class, q.Low, offers[1].Rate)
		}
	}
}

func TestBidMayNameOnlyASpeedThatItsAdvertSupports(t *testing.T) {
	c, ts := good(1), tasks(1)
	c.speeds[record.MemoryBound], ts[0].Terms.Needs.Class = 3000, record.MemoryBound
	of, bids := market(c)
	for speed, want := range map[uint32]int{1000: 1, 3000: 1, 3001: 0} {
		bids[0].Device.Speed = speed
		if res, err := Decide(ts, bids, of, record.Ref{1}, record.DefaultParams()); len(res.Awards) != want || err != nil {
			t.Errorf("speed %d: %+v, %v", speed, res, err)
		}
	}
}
