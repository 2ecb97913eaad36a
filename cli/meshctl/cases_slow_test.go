//go:build slow

package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
)

// TestCases submits the small programs in the directory "cases" next to IDLEMESH_TESTDATA.
//
// Slow: It compiles every program of that directory.
func TestCases(t *testing.T) {
	t.Parallel()
	data := os.Getenv("IDLEMESH_TESTDATA")
	cases, err := filepath.Abs(filepath.Join(data, "..", "cases"))
	if _, missing := os.Stat(cases); data == "" || err != nil || missing != nil {
		t.Skip("no cases directory next to IDLEMESH_TESTDATA")
	}
	testscript.Run(t, testscript.Params{
		Dir:  "testdata/cases",
		Cmds: map[string]func(*testscript.TestScript, bool, []string){"status": status, "setenv": setenv},
		Setup: func(e *testscript.Env) error {
			e.Setenv("IDLEMESH_HOME", filepath.Join(e.WorkDir, "home"))
			e.Setenv("CASES", cases)
			return nil
		},
	})
}
