package market

import (
	"slices"
	"testing"

	"idlemesh/ledger/record"
)

// The book is large enough to use its index, which knows only the gateway's round trips.
func TestTenantsRoundTripsDecide(t *testing.T) {
	near, far := wideID(700), wideID(800)
	for name, tc := range map[string]struct {
		limit record.Millis
		asked int
	}{"a preference": {0, shortlistSize(1)}, "a limit": {205, 1}} {
		b := NewBook(record.DefaultParams(), 0)
		for i := range 2 * indexThreshold {
			a := good(0).Advert
			a.Seq = 1
			if wideID(i) == near {
				a.Ask += 10_000
			}
			if err := b.Advert(now, wideID(i), a); err != nil {
				t.Fatal(err)
			}
		}
		x := task()
		x.Terms.Needs.Near = id(1)
		x.Nearby = &record.Nearby{Max: tc.limit, Nodes: []record.NodeRTT{{Node: far, RTT: 210}, {Node: near, RTT: 200}}}
		if best := b.OffersFor(now, x)[0]; best.Node != near {
			t.Errorf("%s: the best offer is %+v", name, best)
		}
		b.Enqueue(now, x)
		steps := b.Next(now)
		if len(steps) != 1 || len(steps[0].Ask) != tc.asked || !slices.Contains(steps[0].Ask, near) {
			t.Errorf("%s: the steps are %+v", name, steps)
		}
	}
}
