package kernel

import "bytes"

// A Version is a version of the kernel table. Every run has one, which is the same on each node that runs, resumes,
// replays or checks it.
type Version uint8

// The zero Version stands for BaseVersion.
const (
	BaseVersion   Version = 5 // the version of a job that asks for no other
	LatestVersion Version = 8
	// CustomVersion is the first version with Custom. Providers may decline it, so only modules that need it ask for it.
	CustomVersion Version = 8
)

// mapImport is the module and the name of the host function that runs an own kernel, as an import encodes them.
const mapImport = "\x0bmesh_gpu_v1\x03map\x00"

// VersionVariable names the environment variable that tells a module its version, if that is above BaseVersion. A
// module whose binary contains this name thereby declares that it can use newer kernels.
const VersionVariable = "MESH_KERNELS"

// RequestsVariable names the environment variable that is set if the task may make device requests. A job gets them
// only if its module contains this name.
const RequestsVariable = "MESH_DEVICE_REQUESTS"

// versionSuffix follows VersionVariable in a marker that asks for one version, and precedes that version's digit. A
// client that does not know such markers still finds the variable's name, and chooses its newest version.
const versionSuffix = ":needs="

// RequireVersion6 makes a module ask for at least version 6. It does nothing at run time, but links a marker into every
// module in which the call is reachable. The builders of package op call it for the kernels that need it.
func RequireVersion6() { link(VersionVariable + versionSuffix + "6") }

// RequireVersion7 makes a module ask for at least version 7, by linking a marker as RequireVersion6 does.
func RequireVersion7() { link(VersionVariable + versionSuffix + "7") }

// link keeps its argument in the binary, because the compiler cannot see that it is unused.
//
//go:noinline
func link(string) {}

// RequestedVersion returns the version that a module's binary asks for: the highest among its markers, or BaseVersion
// if it has none. VersionVariable outside a marker asks for the last version before CustomVersion, and an import of the
// host function map asks for CustomVersion.
func RequestedVersion(module []byte) Version {
	if bytes.Contains(module, []byte(mapImport)) {
		return CustomVersion
	}
	version := BaseVersion
	for {
		_, rest, found := bytes.Cut(module, []byte(VersionVariable))
		if !found {
			return min(version, LatestVersion)
		}
		rest, isMarker := bytes.CutPrefix(rest, []byte(versionSuffix))
		if isMarker && len(rest) > 0 {
			version = max(version, Version(rest[0]-'0'))
		} else {
			version = max(version, CustomVersion-1)
		}
		module = rest
	}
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
