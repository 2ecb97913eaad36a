package guest

import (
	"os"
	"runtime"
	"strconv"

	"idlemesh/gpu/kernel"
)

// KernelVersion returns the version of the kernel table that the task may use. It is the same on every node that runs
// or checks the task. A new job has all built-in kernels.
// Outside the sandbox, the device has kernel.LatestVersion.
func KernelVersion() kernel.Version {
	if runtime.GOOS != "wasip1" {
		return kernel.LatestVersion
	}
	v, _ := strconv.ParseUint(os.Getenv(kernel.VersionVariable), 10, 8)
	return max(kernel.Version(v), kernel.BaseVersion)
}
