package guest

import (
	"os"
	"strconv"

	"idlemesh/gpu/kernel"
)

// KernelVersion returns the version of the kernel table that the task may use. It is the same on every node that runs
// or checks the task. A module that calls it gets the newest version that the mesh's feature level allows, and runs
// only on nodes that have that version. Any other module gets kernel.BaseVersion.
//
// It is not a method of Device, because the linker may keep unused methods.
func KernelVersion() kernel.Version {
	v, _ := strconv.ParseUint(os.Getenv(kernel.VersionVariable), 10, 8)
	return max(kernel.Version(v), kernel.BaseVersion)
}
