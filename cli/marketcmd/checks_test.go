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
		if got := (Plan{Forecast: &f}).view(nil, 1).checksText(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestGradientsBeyondTheQuotaCannotBeVerified(t *testing.T) {
	for steps, refused := range map[int]bool{10: false, 11: true} {
		v := forecastView{Checks: wholeChecks, Room: 100}
		v.checkGradients(&Exchange{Steps: steps, Bytes: 10}, true)
		if (v.Refusal != nil) != refused || (v.Checks == noChecks) != refused {
			t.Errorf("%d steps: %+v", steps, v)
		}
	}
}
