//go:build slow

package main

import (
	"testing"
)

// TestSlowScripts runs the other scripts of single-node mode.
//
// Slow: Each script compiles Go modules to machine code in a new home, or starts dozens of processes.
func TestSlowScripts(t *testing.T) { runScripts(t, "testdata/slow") }
