package market

import (
	"testing"

	"idlemesh/ledger/record"
)

func TestMeter(t *testing.T) {
	var m Meter
	for i := range record.Millis(100) {
		m.Call(10 * (i + 1))
		m.Pass(1000, i >= 3, i%10 < 4, 3000)
	}
	if got, want := m.Measured(record.Window{Until: 200_000}),
		(record.Objectives{Availability: 935_000, StartWithin: 4000, P95: 944}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
}
