package apikey

import (
	"math/rand/v2"
	"testing"

	"idlemesh/ledger/record"
)

func TestCostsOfPiecesAddUpToThePriceOfTheWhole(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		rate := record.Amount(random.Uint64N(1 << random.IntN(30)))
		largest := uint64(1) << random.IntN(36)
		var price RunningPrice
		var whole record.Work
		var sum Picocredits
		for range 100 {
			piece := record.Work(random.Uint64N(largest))
			whole += piece
			sum += price.Add(piece, rate)
			if want := Price(whole, rate); sum != want {
				t.Fatalf("%d ns at the rate %v cost %d in pieces, want %d", whole, rate, sum, want)
			}
		}
	}
}
