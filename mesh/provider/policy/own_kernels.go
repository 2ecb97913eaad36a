package policy

import "fmt"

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

func parseKernelRule(s string) (KernelRule, error) {
	switch s {
	case "true", "yes":
		return KernelsAllowed, nil
	case "false", "no":
		return KernelsDenied, nil
	}
	return 0, fmt.Errorf("own-kernels: %q: want true or false", s)
}
