package kernel

import "bytes"

// A Version is a version of the kernel table. Every run has one, which is the same on each node that runs, resumes,
// replays or checks it.
type Version uint8

// The zero Version stands for BaseVersion.
const (
	BaseVersion Version = 5 // the oldest version, which stored jobs, snapshots and bills still name
	// CustomVersion is version 7 with Custom, which stored jobs have.
	CustomVersion Version = 8
	// ArrayVersion is version 7 with GemmHalf and the array kernels. It needs a device that has float64.
	ArrayVersion Version = 9
	// GuardedVersion is version 9 in which GemmRotated and GemmHalf compute in float32 what they cannot round well.
	GuardedVersion Version = 10
	// WithCustom is added to a later version than CustomVersion if the run has own kernels, which providers may decline.
	WithCustom    Version = 1 << 7
	LatestVersion         = GuardedVersion | WithCustom
)

// NeedsArrayKernels ends the error of a module that lacks ArrayVersion. A job gets that version only if its module
// contains this text.
const NeedsArrayKernels = "needs the array kernels of table version 9"

// Number returns the version without WithCustom.
func (v Version) Number() Version { return v &^ WithCustom }

// These are the modules and the names of the host functions that run own kernels, as an import encodes them.
const (
	mapImport    = "\x0bmesh_gpu_v1\x03map\x00"
	launchImport = "\x0bmesh_gpu_v1\x06launch\x00"
)

// VersionVariable names the environment variable that tells a module its version, if that is above BaseVersion.
const VersionVariable = "MESH_KERNELS"

// RequestsVariable names the environment variable that is set if the task may make device requests. A job gets them
// only if its module contains this name.
const RequestsVariable = "MESH_DEVICE_REQUESTS"

// RequireVersion6 does nothing, because every new job has that version.
func RequireVersion6() {}

// RequireVersion7 does nothing, because every new job has that version.
func RequireVersion7() {}

// RequireVersion9 makes the jobs of a module ask for ArrayVersion, which GemmHalf needs. They get GuardedVersion if the
// mesh has it.
func RequireVersion9() { link(NeedsArrayKernels) }

// link keeps its argument in the binary, because the compiler cannot see that it is unused.
//
//go:noinline
func link(string) {}

// RequestedVersion returns the least version that a new job of a module gets. It has own kernels if the module imports
// map or launch, and the array kernels in that case or if the module contains NeedsArrayKernels.
func RequestedVersion(module []byte) Version {
	if bytes.Contains(module, []byte(mapImport)) || bytes.Contains(module, []byte(launchImport)) {
		return VersionWith(true, true)
	}
	return VersionWith(false, bytes.Contains(module, []byte(NeedsArrayKernels)))
}

// VersionWith returns the first version that has all kernels of Specs, and the given ones that a device may lack.
func VersionWith(custom, arrays bool) Version {
	switch {
	case custom && arrays:
		return ArrayVersion | WithCustom
	case arrays:
		return ArrayVersion
	case custom:
		return CustomVersion
	}
	return CustomVersion - 1
}

// IsGuarded reports whether the block-scaled matmuls of version v are accurate on operands of any range.
func (v Version) IsGuarded() bool { return v.Number() >= GuardedVersion }

// HasLaunch reports whether the host runs own kernels through Launch, and not through Custom.
func (v Version) HasLaunch() bool { return v&WithCustom != 0 }

// Has reports whether op is a kernel of version v that a module may submit.
func (v Version) Has(op Op) bool {
	if op == Custom {
		return v == CustomVersion || v&WithCustom != 0
	}
	s := Find(op)
	return s != nil && !op.IsOwn() && Version(s.Since[0]-'0') <= max(v.Number(), BaseVersion)
}

// HasType reports whether the kernels of version v know the element type t, if any version does.
func (v Version) HasType(t DType) bool { return t != MXFP4 || v >= 7 }

// IsExact reports whether op is exact on every node that has version v. Before version 6, GPUs ran some backward
// kernels with another order of summation.
func (v Version) IsExact(op Op) bool {
	switch op {
	case Conv2DBackData, Conv2DBackFilter, RMSNormBack, LayerNormBack, SoftmaxBack, UnaryBack, SwiGLUBack, AttentionBack:
		return v >= 6
	case Arguments, Launch, Charge:
		return v.HasLaunch()
	}
	return v.Has(op) && Find(op).Exact
}
