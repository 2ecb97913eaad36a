package term

import (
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
