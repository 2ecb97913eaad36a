package localnode

import (
	"bytes"
	"flag"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"idlemesh/mesh/provider/policy"
)

// A changed policy.yaml is applied. An invalid one is logged once and leaves the previous policy in place.
func TestPolicyWatch(t *testing.T) {
	path := filepath.Join(t.TempDir(), "policy.yaml")
	write := func(text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("floor: \"1\"\nregion: here\n")
	set := flag.NewFlagSet("run", flag.ContinueOnError)
	for _, name := range []string{"policy", "floor", "region"} {
		set.String(name, "", "")
	}
	set.Uint("slots", 0, "")
	if err := set.Parse([]string{"--policy", path, "--region", "there"}); err != nil {
		t.Fatal(err)
	}
	var applied []policy.Policy
	var log bytes.Buffer
	w := WatchPolicy(cli.NewContext(nil, set, nil), slog.New(slog.NewTextHandler(&log, nil)), func(p policy.Policy) {
		applied = append(applied, p)
	})
	for _, step := range []struct {
		text    string // empty removes the file
		applied int
		warns   int
	}{
		{"floor: \"1\"\nregion: here\n", 0, 0}, {"floor: \"2\"\n", 1, 0}, {"flor: \"3\"\n", 1, 1},
		{"flor: \"3\"\n", 1, 1}, {"", 1, 2},
		{"floor: \"2\"\n", 1, 2}, {"floor: \"4\"\n", 2, 2},
	} {
		if step.text == "" {
			os.Remove(path)
		} else {
			write(step.text)
		}
		w.Look()
		if warns := strings.Count(log.String(), "keeping the previous one"); len(applied) != step.applied ||
			warns != step.warns {
			t.Fatalf("after %q: policy applied %d times, %d warnings", step.text, len(applied), warns)
		}
	}
	if p := applied[1]; p.Floor != 4_000_000 || p.Region != "there" {
		t.Errorf("got %+v, want the file's floor and the flag's region", p)
	}
	if !strings.Contains(log.String(), "unknown key flor") {
		t.Errorf("the log does not say what is wrong: %s", log.String())
	}
}
