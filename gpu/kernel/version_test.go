package kernel_test

import (
	"testing"

	"idlemesh/gpu/kernel"
)

// Stored jobs have exactly the kernels of the base version, so a new kernel must not claim to be one of them.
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

func TestRequestedVersion(t *testing.T) {
	for module, want := range map[string]kernel.Version{
		"":                           7,
		"MESH_KERNELS:needs=6":       7, // The SDKs of an earlier release link such markers.
		"\x0bmesh_gpu_v1\x03map\x00": kernel.ArrayVersion | kernel.WithCustom,
	} {
		if got := kernel.RequestedVersion([]byte(module)); got != want {
			t.Errorf("%q asks for version %d, want %d", module, got, want)
		}
	}
}
