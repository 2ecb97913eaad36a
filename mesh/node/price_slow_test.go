//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// With dynamic pricing, a busy node raises its price. The higher price survives a restart and is used in the next
// auction. Once idle, the node returns to its minimum price. The test also checks that the node's sales in the ledger
// add up to its earnings.
//
// Slow: it simulates a whole mesh.
func TestAskFollowsDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := seller(10, 0)
		floor := s.Config.Policy.Floor
		s.Config.Policy.Slots, s.Config.Policy.Price = 1, policy.Price{Ceiling: 2 * floor, Fill: 50}
		c := meshtest.New(t, s).FundedClient()
		ask := func() (a record.Amount) {
			for n, err := range c.Nodes(t.Context()) {
				must(t, err)
				a = n.Offer.Ask
			}
			return a
		}
		follow(t, c, submit(t, c, steps(60)))
		s.Stop()
		s.Start()
		time.Sleep(3 * time.Second)
		if ask() <= floor {
			t.Errorf("after a busy minute it asks %v, and its floor is %v", ask(), floor)
		}
		follow(t, c, submit(t, c, steps(1)))
		time.Sleep(2 * time.Minute)
		if ask() != floor {
			t.Errorf("after two idle minutes it asks %v", ask())
		}
		var r sales.Reader
		for row, err := range c.Query(t.Context(), wire.QueryRequest{Node: s.Key.ID()}) {
			must(t, err)
			e, err := row.Open(0)
			must(t, err)
			r.Add(row.Time, e.Value)
		}
		b, err := c.Balance(t.Context(), s.Key.ID())
		if sum := sales.Total(r.Sales); err != nil || sum.Leases != 2 || sum.Paid == 0 || sum.Paid != b.Earned {
			t.Errorf("sales of %+v, and %v earned: %v", sum, b.Earned, err)
		}
	})
}
