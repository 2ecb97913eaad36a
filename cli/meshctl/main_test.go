package main

import (
	"testing"

	"idlemesh/cli/internal/proctest"
)

// TestMain makes the test binary act as meshctl when it is invoked under that name. Test scripts do this, and so do
// nodes when they start a worker.
func TestMain(m *testing.M) { proctest.Main(m, mainOrCheat) }

// TestScripts runs the quick scripts of single-node mode.
func TestScripts(t *testing.T) { proctest.Scripts{Dir: "testdata"}.Run(t) }

// TestQuickNodeScripts runs the scripts that start few nodes and wait for no timer.
func TestQuickNodeScripts(t *testing.T) { proctest.Scripts{Dir: "testdata/node/quick"}.Run(t) }
