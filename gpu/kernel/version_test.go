package kernel_test

import (
	"testing"

	"idlemesh/gpu/kernel"
)

// Nodes in the field have exactly the kernels of the base version, so a new kernel must not claim to be one of them.
func TestBaseVersionIsFrozen(t *testing.T) {
	base := 0
	for _, s := range kernel.Specs {
		if len(s.Since) != 1 || !kernel.LatestVersion.Has(s.Op) {
			t.Errorf("%s has the unknown version %q", s.Name, s.Since)
		}
		if kernel.Version(0).Has(s.Op) {
			base++
		}
	}
	if base != 53 {
		t.Errorf("version %d has %d kernels; give a new kernel the version %d", kernel.BaseVersion, base,
			kernel.LatestVersion)
	}
}
