package main

import (
	"flag"
	"os"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/diff"

	"idlemesh/cli/internal/cmd"
)

var update = flag.Bool("update", false, "rewrite generated files instead of checking them")

// checkGenerated fails unless the file at path contains want. With -update, it writes the file instead.
func checkGenerated(t *testing.T, path, want string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Errorf("%s is out of date; if the change is intended, run go test ./cli/meshctl -run %s -update\n%s",
			path, t.Name(), diff.Diff("committed", got, "generated", []byte(want)))
	}
}

func TestCommandReference(t *testing.T) {
	var out, stderr strings.Builder
	if status := cmd.Run(t.Context(), []string{"meshctl", "packaging", "markdown"}, nil, &out, &stderr); status != 0 {
		t.Fatalf("exit status %d: %s", status, &stderr)
	}
	checkGenerated(t, repoRoot+"/docs/reference/cli.md", out.String())
}
