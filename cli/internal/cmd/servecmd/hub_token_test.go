package servecmd

import (
	"os"
	"testing"
	"testing/fstest"
)

func TestEachSourceOfTheHubTokenOverridesTheEarlierOnes(t *testing.T) {
	home := t.TempDir()
	if err := os.CopyFS(home, fstest.MapFS{
		".cache/huggingface/token": {Data: []byte("a\r\n")}, "hf/token": {Data: []byte("b")}, "own": {Data: []byte("c")},
	}); err != nil {
		t.Fatal(err)
	}
	steps := []struct{ name, value, want string }{
		{"HOME", home, "a"}, {"XDG_CACHE_HOME", home, ""}, {"HF_HOME", "~/hf", "b"}, {"HF_TOKEN_PATH", home + "/own", "c"},
		{"HF_HUB_DISABLE_IMPLICIT_TOKEN", "True", ""}, {"HF_TOKEN", "d", "d"},
	}
	t.Setenv("USERPROFILE", home)
	for _, step := range steps {
		t.Setenv(step.name, "")
	}
	for _, step := range steps {
		t.Setenv(step.name, step.value)
		if got, err := hubToken(); got != step.want || err != nil {
			t.Errorf("with %s: got %q, %v; want %q", step.name, got, err, step.want)
		}
	}
}
