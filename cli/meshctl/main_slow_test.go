//go:build slow

package main

import (
	"testing"
)

// TestSlowScripts runs the other scripts of single-node mode.
//
// Slow: Each script compiles Go modules in a new home, starts dozens of processes, or waits in real time.
func TestSlowScripts(t *testing.T) { runScripts(t, "testdata/slow") }
