package ledgerview

import (
	"strings"
	"testing"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func TestDrawsNameTheDeadlineThatMatters(t *testing.T) {
	const day = 86_400_000
	var all Draws
	if text := all.UndeliveredText() + all.AwaitingCheckText(); text != "" {
		t.Errorf("without draws: %q", text)
	}
	for i := range record.Millis(5) {
		all.add([]wire.OpenDraw{{Deadline: (i + 1) * day, Delivered: i >= 2, Held: record.Credit}})
	}
	for got, want := range map[string][2]string{
		all.UndeliveredText():   {"2 tasks for 2.000 cr", term.Stamp(day).String()},
		all.AwaitingCheckText(): {"3 tasks for 3.000 cr", term.Stamp(5 * day).String()},
	} {
		if !strings.HasPrefix(got, want[0]) || !strings.Contains(got, want[1]) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestOnlyANodeThatIsNotForSaleIsWarnedOfAFine(t *testing.T) {
	all := Draws{Undelivered: []DrawView{{Held: record.Credit}}}
	delivery := []wire.Duty{{Kind: wire.DutyDelivery}}
	for got, want := range map[string]string{
		all.UndeliveredTextOf(false, nil):     "offer the device again",
		all.UndeliveredTextOf(true, nil):      "delivers by itself",
		all.UndeliveredTextOf(true, delivery): "delivering now",
	} {
		if !strings.Contains(got, want) || strings.Contains(got, "fined") != strings.HasPrefix(want, "offer") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestDeliveredEntryIsShown(t *testing.T) {
	e := record.Entry{Kind: record.TypeDelivered, Delivered: &record.Delivered{Lease: record.Ref{1}, Share: 25_000}}
	v, err := ViewEntry(1, 1, record.Signed[record.Entry]{Value: e})
	if err != nil || v.Kind != "delivered" || v.Lease == nil || v.Reason != "evidence for 2.5 % of the work" {
		t.Errorf("got %+v, %v", v, err)
	}
}
