package cmd

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
)

// A clock that is more than 30 s off ledger time, in either direction, fails the check with a suggested fix. A slow
// response is not mistaken for clock skew.
func TestCompareClock(t *testing.T) {
	now := time.Date(2026, 12, 1, 7, 0, 0, 0, time.UTC)
	at := func(d time.Duration) record.Millis { return record.At(now.Add(d)) }
	for name, tc := range map[string]struct {
		took   time.Duration
		ledger record.Millis
		like   finding
		says   string
	}{
		"right":                  {20 * time.Millisecond, at(10 * time.Millisecond), ok(""), "0.0 s"},
		"a second off":           {0, at(time.Second), ok(""), "1.0 s behind"},
		"ten seconds off":        {0, at(-10 * time.Second), warn("", ""), "10.0 s ahead of"},
		"a minute behind":        {0, at(time.Minute), fail("", ""), "60.0 s behind"},
		"a year ahead":           {0, at(-365 * 24 * time.Hour), fail("", ""), "ahead of"},
		"thirty seconds off":     {0, at(30 * time.Second), warn("", ""), "30.0 s behind"},
		"a slow answer":          {70 * time.Second, at(0), ok(""), "35.0 s ahead of"},
		"keeper reports no time": {0, 0, warn("", ""), "does not report"},
	} {
		f := compareClock(now, now.Add(tc.took), tc.ledger)
		if f.State != tc.like.State || !strings.Contains(f.Found, tc.says) {
			t.Errorf("%s: %+v, want %v and %q", name, f, tc.like.State, tc.says)
		}
		if f.State == "fail" && !strings.Contains(f.Remedy, "timedatectl") {
			t.Errorf("%s: got the fix %q, want one that mentions timedatectl", name, f.Remedy)
		}
	}
}

func TestDeviceReportNamesSkippedWorkloads(t *testing.T) {
	var r deviceReport
	r.Skipped = []kernel.SkippedWorkload{{Name: "attention", Reason: "too slow"}}
	if text := r.markdown(); !strings.Contains(text, "| attention | too slow |") {
		t.Error(text)
	}
	text, err := json.Marshal(r)
	if !strings.Contains(string(text), `"skipped_workloads":[{"name":"attention","reason":"too slow"}]`) {
		t.Errorf("%s, %v", text, err)
	}
}
