package policy

import (
	"fmt"

	"go.yaml.in/yaml/v3"
)

// A KernelRule says whether a node runs the kernels that the modules of other accounts bring. Those of the node's owner
// always run.
type KernelRule uint8

// These are the values of the key own-kernels.
const (
	KernelsByDefault KernelRule = iota
	KernelsAllowed
	KernelsDenied
)

// Allows reports whether a device runs the own kernels of all tenants. By default, a GPU outside a team does not, so
// that a stranger's code never reaches the compiler in its driver.
func (r KernelRule) Allows(onCPU, inTeam bool) bool {
	if r == KernelsByDefault {
		return onCPU || inTeam
	}
	return r == KernelsAllowed
}

func parseKernelRule(n *yaml.Node) (KernelRule, error) {
	var isAllowed bool
	// Without its tag and its quotes, "true" is a boolean too.
	err := (&yaml.Node{Kind: n.Kind, Value: n.Value}).Decode(&isAllowed)
	switch {
	case err == nil && isAllowed:
		return KernelsAllowed, nil
	case err == nil && n.Value != "":
		return KernelsDenied, nil
	}
	return 0, fmt.Errorf("own-kernels: %q: want true or false", n.Value)
}
