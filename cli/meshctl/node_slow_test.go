//go:build slow

package main

import (
	"testing"
)

// TestNodeScripts runs the other scripts that start nodes.
//
// Slow: Each script runs a mesh of processes in real time.
func TestNodeScripts(t *testing.T) { runNodeScripts(t, "testdata/node") }

// Slow: The script trains a model on a mesh of processes.
func TestPoolScripts(t *testing.T) { runNodeScripts(t, "testdata/pool", "train") }
