package guest

import (
	"os"
	"runtime"
	"strconv"

	"idlemesh/gpu/kernel"
)

// KernelVersion returns the version of the kernel table that the task may use. It is the same on every node that runs
// or checks the task. A module that calls it gets the newest version that the mesh's feature level allows, and runs
// only on nodes that have that version. Any other module gets the version that its builders need; see package op.
// Outside the sandbox, the device has kernel.LatestVersion.
//
// It is not a method of Device, because the linker may keep unused methods.
func KernelVersion() kernel.Version {
	if runtime.GOOS != "wasip1" {
		return kernel.LatestVersion
	}
	v, _ := strconv.ParseUint(os.Getenv(kernel.VersionVariable), 10, 8)
	return max(kernel.Version(v), kernel.BaseVersion)
}
