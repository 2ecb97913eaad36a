package pricing

import (
	"os"
	"strings"
	"testing"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

func TestAdvise(t *testing.T) {
	p := record.Params{Reserve: 500_000, Fee: 100_000}
	sold := []sales.Sale{{Rate: 100_000, Paid: 7e6}, {Rate: 300_000, Paid: 21e6}}
	rival := wire.Offer{Open: true, Device: record.Device{Speed: 1500}}
	paused, expensive := wire.Offer{Device: rival.Device}, wire.Offer{Open: true, Ask: 1e9, Device: rival.Device}
	for name, tc := range map[string]struct {
		sold   []sales.Sale
		offers []wire.Offer
		want   Advice
	}{
		"a new mesh": {nil, nil, Advice{81_250, 233_750, 0, 1_755_000, 0}},
		"a quarter of the supply": {
			sold, []wire.Offer{rival, paused, expensive}, Advice{50_000, 233_750, 900_000, 3_240_000, 2},
		},
		"more work than it can do": {sold, nil, Advice{50_000, 233_750, 3_240_000, 3_240_000, 2}},
	} {
		if got := Advise(500, p, tc.sold, tc.offers); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
}

func TestAdviceInANewMeshIsTheDefaultFloor(t *testing.T) {
	if got := Advise(1000, record.DefaultParams(), nil, nil).Floor; got != 162_500 {
		t.Errorf("the suggested floor is %v, want 65 %% of half the maximum", got)
	}
}

func TestSetupNodeAndDocsAgreeOnTheHighestFloor(t *testing.T) {
	p := record.DefaultParams()
	o := wire.Offer{Device: record.Device{Speed: 1000}, Ask: Advise(1000, p, nil, nil).Highest}
	doc, err := os.ReadFile("../../../../docs/reference/prices.md")
	if !strings.Contains(string(doc), humanize.Credits(o.Ask)) {
		t.Errorf("prices.md does not name %v: %v", o.Ask, err)
	}
	for _, want := range []bool{false, true} {
		if term.TooExpensive(o, p.Reserve) != want {
			t.Errorf("an ask of %v: want too expensive = %v", o.Ask, want)
		}
		o.Ask++
	}
}
