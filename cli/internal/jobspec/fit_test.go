package jobspec

import (
	"slices"
	"testing"

	"idlemesh/cli/internal/fitting"
)

func TestExpandAddsACompanionUnlessTheJobHasIt(t *testing.T) {
	find := func(n fitting.Name) (string, map[string]string, error) {
		if n.Text != "tuned" || n.Input != "model" || n.Module != "generate" {
			return "", nil, nil
		}
		return "/models/base", map[string]string{"adapter": "/models/adapter"}, nil
	}
	for extra, want := range map[string][]string{
		"arg tuned":          {"generate", "model=/models/base", "tuned", "adapter=/models/adapter"},
		"input adapter=mine": {"generate", "model=/models/base", "adapter=mine"},
	} {
		settings, err := Expand(settingsOf(t.TempDir(), "module generate", "input model=tuned", extra), find)
		var got []string
		for _, s := range settings {
			got = append(got, s.Text)
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("with %s: got %q, %v, want %q", extra, got, err, want)
		}
	}
}
