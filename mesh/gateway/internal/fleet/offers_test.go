package fleet

import (
	"testing"

	"idlemesh/ledger/record"
)

func TestAdvertIntervalGrowsWithTheMesh(t *testing.T) {
	for providers, want := range map[int]record.Millis{
		0: 10_000, 1500: 10_000, 1501: 20_000, 5000: 40_000, 65_536: 60_000,
	} {
		if got := advertInterval(providers); got != want {
			t.Errorf("%d providers renew every %d ms, want %d", providers, got, want)
		}
	}
}

func TestOnlyUnchangedOffersWaitForTheHeartbeat(t *testing.T) {
	const now = 1_000_000
	previous := offer{Expires: now + 20_000, Ask: 5, Slots: 2, Free: 1}
	if !previous.renews(previous, now) || previous.renews(previous, now+19_000) || previous.renews(offer{}, now) {
		t.Error("only an offer that is known and not about to expire counts as renewed")
	}
	for name, change := range map[string]func(*offer){
		"free slots": func(o *offer) { o.Free++ },
		"ask":        func(o *offer) { o.Ask++ },
		"window":     func(o *offer) { o.Windows = []record.Window{{From: now, Until: now + 1}} },
		"uplinks":    func(o *offer) { o.uplinks = []record.NodeID{{1}} },
	} {
		o := previous
		change(&o)
		if o.renews(previous, now) {
			t.Errorf("a change of the %s counts as a renewal", name)
		}
	}
}
