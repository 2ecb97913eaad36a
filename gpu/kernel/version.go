package kernel

import "bytes"

// A Version is a version of the kernel table. Every run has one, which is the same on each node that runs, resumes,
// replays or checks it.
type Version uint8

// The zero Version stands for BaseVersion.
const (
	BaseVersion   Version = 5 // the oldest version, which stored jobs, snapshots and bills still name
	LatestVersion Version = 8
	// CustomVersion is the first version with Custom. Providers may decline it, so only modules that need it ask for it.
	CustomVersion Version = 8
)

// mapImport is the module and the name of the host function that runs an own kernel, as an import encodes them.
const mapImport = "\x0bmesh_gpu_v1\x03map\x00"

// VersionVariable names the environment variable that tells a module its version, if that is above BaseVersion.
const VersionVariable = "MESH_KERNELS"

// RequestsVariable names the environment variable that is set if the task may make device requests. A job gets them
// only if its module contains this name.
const RequestsVariable = "MESH_DEVICE_REQUESTS"

// RequireVersion6 does nothing, because every new job has that version.
func RequireVersion6() {}

// RequireVersion7 does nothing, because every new job has that version.
func RequireVersion7() {}

// RequestedVersion returns the version that a new job of a module gets. That is CustomVersion if the module imports the
// host function map, and otherwise the last version before it, which has all built-in kernels.
func RequestedVersion(module []byte) Version {
	if bytes.Contains(module, []byte(mapImport)) {
		return CustomVersion
	}
	return CustomVersion - 1
}

// Has reports whether op is a kernel of version v.
func (v Version) Has(op Op) bool {
	s := Find(op)
	return s != nil && Version(s.Since[0]-'0') <= max(v, BaseVersion)
}

// HasType reports whether the kernels of version v know the element type t, if any version does.
func (v Version) HasType(t DType) bool { return t != MXFP4 || v >= 7 }

// IsExact reports whether op is exact on every node that has version v. Before version 6, GPUs ran some backward
// kernels with another order of summation.
func (v Version) IsExact(op Op) bool {
	switch op {
	case Conv2DBackData, Conv2DBackFilter, RMSNormBack, LayerNormBack, SoftmaxBack, UnaryBack, SwiGLUBack, AttentionBack:
		return v >= 6
	}
	return v.Has(op) && Find(op).Exact
}
