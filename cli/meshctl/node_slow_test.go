//go:build slow

package main

import (
	"testing"

	"idlemesh/cli/internal/proctest"
)

// TestNodeScripts runs the other scripts that start nodes.
//
// Slow: Each script runs a mesh of processes in real time.
func TestNodeScripts(t *testing.T) {
	proctest.Scripts{Dir: "testdata/node", Commands: proctest.Commands{"stripe": stripe, "race": race}}.Run(t)
}

// Slow: The script trains a model on a mesh of processes.
func TestPoolScripts(t *testing.T) {
	proctest.Scripts{Dir: "testdata/pool", Examples: []string{"train"}}.Run(t)
}
