//go:build slow

package node_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// Slow: its simulation of a whole mesh takes about a second or more.
func TestBronzeIsPaidLessThanGold(t *testing.T) {
	const unset, percent = 0, 65
	for _, floors := range [][]record.Amount{{unset}, {unset, unset}, {300}, {100, 400, 500}} {
		t.Run(fmt.Sprint("floors ", floors), func(t *testing.T) {
			paid := map[record.Tier]record.Amount{}
			for _, tier := range []record.Tier{record.Bronze, record.Gold} {
				synctest.Test(t, func(t *testing.T) { // A new mesh for each tier keeps the reputations equal.
					var sellers []*meshtest.Node
					for _, floor := range floors {
						s := seller(floor, 0)
						s.Config.Policy.DefaultFloor, sellers = floor == unset, append(sellers, s)
					}
					c := meshtest.New(t, sellers...).FundedClient()
					r := steps(3)
					r.Tier = tier
					quote := orFatal(c.Quote(t.Context(), r))(t)
					all := watchToEnd(t, c, submit(t, c, r))
					paid[tier] = first(all, wire.Settled).Price
					if rate := first(all, wire.Leased).Rate; rate < quote.Low*99/100 || rate > min(quote.Low*101/100, quote.High) {
						t.Errorf("%v: the quote is %v to %v, and the rate %v", tier, quote.Low, quote.High, rate)
					}
				})
			}
			if bronze, gold := 100*paid[record.Bronze], paid[record.Gold]; gold == 0 ||
				bronze < (percent-1)*gold || bronze > (percent+1)*gold {
				t.Errorf("paid %v, want %d %% for bronze", paid, percent)
			}
		})
	}
}
