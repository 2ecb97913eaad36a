package node_test

import (
	"idlemesh/mesh/meshtest"
)

// inexactSeller returns a provider whose GPU has not passed the self-test, so its traces are tolerant.
func inexactSeller(cheat meshtest.Cheat) *meshtest.Node {
	n := cpuSeller(1, nil)
	n.Config.Workers.Start = cheat.StartAsGPU
	return n
}
