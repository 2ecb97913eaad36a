//go:build slow

package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"idlemesh/cli/internal/proctest"
)

// TestCases submits the small programs in the directory "cases" next to IDLEMESH_TESTDATA.
//
// Slow: It compiles every program of that directory.
func TestCases(t *testing.T) {
	data := os.Getenv("IDLEMESH_TESTDATA")
	cases, err := filepath.Abs(filepath.Join(data, "..", "cases"))
	if _, missing := os.Stat(cases); data == "" || err != nil || missing != nil {
		t.Skip("unavailable: cases, a directory of programs next to IDLEMESH_TESTDATA")
	}
	proctest.Scripts{
		Dir: "testdata/cases",
		Setup: func(e *testscript.Env) error {
			e.Setenv("CASES", cases)
			return nil
		},
	}.Run(t)
}
