package check

import (
	"testing"

	"idlemesh/sandbox/guest"
)

func TestNamesMatchTheGuestPackage(t *testing.T) {
	for got, want := range map[string]string{
		checkSeedVariable:    guest.CheckSeedVariable,
		checkBackendVariable: guest.CheckBackendVariable,
		claimedDir:           guest.ClaimedDir,
		claimedOutputs:       guest.ClaimedOutputs,
		claimedExchanges:     guest.ClaimedExchanges,
		checkedMetric:        guest.CheckedMetric,
		wrongMetric:          guest.WrongMetric,
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
