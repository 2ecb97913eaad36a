//go:build slow

package main

import (
	"testing"

	"idlemesh/cli/internal/proctest"
)

// TestSlowScripts runs the other scripts of single-node mode.
//
// Slow: Each script builds Go modules, starts dozens of processes, or waits in real time.
func TestSlowScripts(t *testing.T) { proctest.Scripts{Dir: "testdata/slow"}.Run(t) }
