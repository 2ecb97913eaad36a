package marketcmd

import (
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

func TestQuoteSaysWhatGoesUnchecked(t *testing.T) {
	for want, f := range map[string]client.Forecast{
		"":                {Check: record.CheckSample, HasParts: true},
		"parts · no size": {Check: record.CheckSample, HasParts: true, CheckNote: "no size"},
		"none; the results are paid unchecked · too large": {CheckNote: "too large"},
	} {
		if got := (Plan{Forecast: &f}).view(nil, 1).checksText(false); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
