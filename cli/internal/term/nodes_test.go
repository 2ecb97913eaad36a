package term

import (
	"slices"
	"testing"

	"idlemesh/mesh/wire"
)

func TestExcludedDeviceIsNotShownAsPausedOrBusy(t *testing.T) {
	for _, state := range []string{"refuted", "suspended"} {
		if got := OfferState(wire.Offer{State: state}, 0); got != state {
			t.Errorf("a %s device is shown as %s", state, got)
		}
	}
}

func TestRoundTripColumn(t *testing.T) {
	columns := NodeColumnsAt(0)
	column := columns[slices.IndexFunc(columns, func(c Column[wire.NodeInfo]) bool { return c.Head == "rtt" })]
	for want, node := range map[string]wire.NodeInfo{"unknown": {RTT: -1}, "0 ms": {}, "12 ms": {RTT: 12}} {
		if got := column.Cell(node); got != want {
			t.Errorf("the cell is %q, want %q", got, want)
		}
	}
}
