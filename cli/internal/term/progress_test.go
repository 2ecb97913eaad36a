package term

import (
	"testing"
	"time"

	"idlemesh/mesh/humanize"
)

func TestRateUsesRecentSamples(t *testing.T) {
	var p rateWindow
	var got string
	done := int64(500e6) // The transfer resumes halfway.
	for second := range 60 {
		done += map[bool]int64{true: 10e6, false: 2e6}[second < 30]
		got = p.text(time.Unix(int64(second), 0), done, 1000e6)
	}
	if want := " · " + humanize.Size(2e6) + "/s · 1m10s left"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
