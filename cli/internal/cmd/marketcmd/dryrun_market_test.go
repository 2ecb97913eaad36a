package marketcmd

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

func TestDryRunListsANodeAsFittingOnlyIfItTakesTheJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		small, large := new(meshtest.Node), new(meshtest.Node)
		small.Config.Policy.Limits = policy.Limits{Disk: 2 << 30}
		large.Config.Policy.Limits = policy.Limits{Disk: 4 << 30}
		small.Config.Policy.Floor, large.Config.Policy.Floor = meshtest.Price/100, meshtest.Price/10
		cl := meshtest.New(t, small, large).FundedClient()
		time.Sleep(time.Minute)
		for limits, want := range map[record.Limits]uint32{
			{Output: 1 << 20}: 2, {Output: 2 << 30}: 1, {Output: 4 << 30}: 0, {Memory: 4 << 30}: 0,
		} {
			r := client.Request{Module: meshtest.CountingService(0), MaxPrice: meshtest.Price, Limits: limits}
			r.Limits.Wall, r.MaxTotal = 1000, meshtest.Price/8
			f, err := cl.Forecast(t.Context(), r)
			if err != nil {
				t.Fatal(err)
			}
			m, err := readMarket(t.Context(), cl, r, &f)
			if err != nil || len(m.offers) != 2 || m.quote.Auction.Fit != want || m.tiers[0].Fit != want ||
				(f.Refusal == nil) != (want > 0) || (m.quote.High > 0) != (want > 0) ||
				want == 1 && m.quote.Low < m.offers[0].Rate {
				t.Fatalf("%+v: got %+v, %v, %v; want %d nodes", limits, m, f.Refusal, err, want)
			}
			for _, o := range m.offers {
				r.Needs.Node = o.Node
				if leased := slices.Contains(eventsOf(t, cl, r), wire.Leased); leased != fitsWhenFree(o) {
					t.Errorf("%+v: the reasons against a node are %q, but leased is %t", limits, o.Why, leased)
				}
			}
		}
	})
}

func TestPriceOfZeroIsUnknownUnlessTheNodeIsTheTenants(t *testing.T) {
	for name, tc := range map[string]struct {
		jobMarket
		unknown bool
	}{
		"an older gateway without a free node": {jobMarket{offers: []wire.NodeOffer{{Why: []string{"is busy now"}}}}, true},
		"an owned node":                        {jobMarket{offers: []wire.NodeOffer{{}}}, false},
		"a price":                              {jobMarket{quote: wire.QuoteReply{High: 1}}, false},
	} {
		if tc.isPriceUnknown() != tc.unknown {
			t.Errorf("%s: unknown is not %t", name, tc.unknown)
		}
	}
}

func eventsOf(t *testing.T, cl *client.Client, r client.Request) (kinds []wire.Kind) {
	admitted, err := cl.Submit(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	for ev, err := range cl.Watch(t.Context(), admitted.Job, false) {
		if err != nil {
			t.Fatal(err)
		}
		kinds = append(kinds, ev.Kind)
	}
	return kinds
}
