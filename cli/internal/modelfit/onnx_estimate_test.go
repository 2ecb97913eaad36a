package modelfit

import (
	"strings"
	"testing"
)

func TestRunsToEstimate(t *testing.T) {
	alternating := strings.Repeat("ab", maxEstimatedRuns/2)
	for _, c := range []struct {
		shapes, want string
		exact        bool
	}{
		{"aaaa", "a", true},
		{"aaaabaaaab", "aabaab", true},
		{"abcde", "abcde", false},
		{alternating + "abc", alternating + "c", false},
	} {
		runs, exact := runsToEstimate(strings.Split(c.shapes, ""))
		if got := strings.Join(runs, ""); got != c.want || exact != c.exact {
			t.Errorf("%s: got %s and %v, want %s and %v", c.shapes, got, exact, c.want, c.exact)
		}
	}
}
