package telemetry

import (
	"testing"

	"idlemesh/mesh/provider/policy"
)

func TestLeaseGetsOnlyTheReadingsOfItsOwnTime(t *testing.T) {
	var totals Totals
	if totals.Since(Totals{}) != nil {
		t.Error("a device without sensors has telemetry")
	}
	totals.Add(&policy.DeviceSensors{Utilization: 100, Millijoules: 1000, Errors: 7, Throttled: true})
	before := totals
	totals.Add(&policy.DeviceSensors{Utilization: 20, Millijoules: 1500, Errors: 8})
	totals.Add(&policy.DeviceSensors{Utilization: 40, Millijoules: 100, Errors: 0}) // The driver was reloaded.
	totals.Add(&policy.DeviceSensors{Utilization: policy.Unknown, Millijoules: 300, Errors: 2})
	got := totals.Since(before)
	if got.Samples != 3 || got.Throttled != 0 || *got.Utilization != 30 || *got.Energy != 700 || *got.Errors != 3 {
		t.Errorf("got %+v with the load %d, the energy %d and %d errors", got, *got.Utilization, *got.Energy, *got.Errors)
	}
}
