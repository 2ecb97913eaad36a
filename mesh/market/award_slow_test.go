//go:build slow

package market

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"idlemesh/ledger/record"
)

// TestAuctionIsTruthful checks the VCG properties on random markets. No owner gains by misreporting its price,
// withholding nodes or posing as several owners. No winner is paid less than its ask or more than the ceiling, and
// the order of bids does not matter. All arithmetic is exact, so the tolerance is zero.
//
// Slow: it tries many bids in many auctions.
func TestAuctionIsTruthful(t *testing.T) {
	const markets, tolerance = 20_000, 0
	seed := uint64(time.Now().UnixNano())
	r := rand.New(rand.NewPCG(seed, 0))
	t.Logf("seed %d", seed)
	p := record.DefaultParams()
	gains := 0
	for m := range markets {
		cs, k := randomNodes(r), 1+r.IntN(4)
		ts := tasks(k)
		price, work := record.Amount(100_000+r.IntN(5)*100_000), record.Work(1e6+r.IntN(1e9))
		for i := range ts {
			ts[i].Terms.MaxPrice, ts[i].Work = price, work
		}
		limit := Ceiling(ts[0], p)
		beacon := record.Ref{byte(r.Uint32()) | 1}
		of, bids := market(cs...)
		res := decide(t, ts, bids, of, beacon)
		owner := cs[r.IntN(len(cs))].Owner
		mine := map[record.NodeID]record.Amount{}
		for _, c := range cs {
			if c.Owner == owner {
				mine[c.ID] = c.Advert.Ask
			}
		}
		for _, a := range res.Awards {
			if a.Rate < a.Bid.Device.Rate(a.Bid.Ask) || a.Rate > limit {
				t.Fatalf("market %d: rate %v for an ask of %v, ceiling %v", m, a.Rate, a.Bid.Ask, limit)
			}
		}
		honest := profit(res, mine)
		if honest < 0 {
			t.Fatalf("market %d: honest owner loses %d", m, -honest)
		}
		shuffled := slices.Clone(bids)
		r.Shuffle(len(shuffled), func(i, j int) { shuffled[i], shuffled[j] = shuffled[j], shuffled[i] })
		if again := decide(t, ts, shuffled, of, beacon); !reflect.DeepEqual(again, res) {
			t.Fatalf("market %d: another order of bids, another result:\n%+v\n%+v", m, res, again)
		}
		// Let the owner misreport its prices and withhold some nodes. The adverts get the false prices too, because a
		// bid above the advertised price would be rejected.
		lied := slices.Clone(cs)
		var lies []Bid
		for i, c := range lied {
			if c.Owner == owner {
				if r.IntN(10) < 3 {
					continue
				}
				lied[i].Advert.Ask = c.Advert.Ask * record.Amount(r.IntN(250)) / 100
			}
			lies = append(lies, bid(lied[i], lied[i].Advert.Ask))
		}
		of2, _ := market(lied...)
		if got := profit(decide(t, ts, lies, of2, beacon), mine); got > honest+tolerance {
			t.Fatalf("market %d: misreporting earns %d, bidding truthfully %d", m, got, honest)
		}
		split := slices.Clone(cs)
		for i, c := range split {
			if c.Owner == owner {
				split[i].Owner = c.ID
			}
		}
		of3, _ := market(split...)
		if got := profit(decide(t, ts, bids, of3, beacon), mine); got > honest+tolerance {
			t.Fatalf("market %d: posing as several owners earns %d, one %d", m, got, honest)
		}
		if honest > 0 {
			gains++
		}
	}
	if gains < markets/10 {
		t.Errorf("the owner made a profit in only %d of %d markets; the test is too weak", gains, markets)
	}
}
