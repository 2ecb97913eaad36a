package market

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/ledger/record"
)

func TestAbsentOwnersAreNotCalledBusy(t *testing.T) {
	noon := record.At(time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC))
	for opens, want := range map[record.Millis]string{
		0:          "is paused",
		1_800_000:  "is outside its hours until Wed 12:30 UTC",
		21_600_000: "is outside its hours until Wed 18:00 UTC",
	} {
		b, k := NewBook(record.DefaultParams(), 0), task()
		k.Terms.Expires = noon + 3_600_000
		err := b.Adverts(noon, record.NodeID{1}, []record.Advert{{
			Expires: noon + 1000, Slots: 1, Device: record.Device{Speed: 1000}, Tiers: []record.Tier{k.Terms.Tier},
			Windows: []record.Window{{From: noon + opens, Until: noon + 86_400_000}},
		}})
		if err != nil {
			t.Fatal(err)
		}
		b.Enqueue(noon, k)
		if err := b.Explain(noon, k.Job); !strings.HasSuffix(fmt.Sprint(err), ": 1 "+want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if got := b.OffersFor(noon, k)[0].Explain(); !slices.Equal(got, []string{want}) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
