package kernel

// A Version is a version of the kernel table. Every run has one, which is the same on each node that runs, resumes,
// replays or checks it.
type Version uint8

// The zero Version stands for BaseVersion.
const (
	BaseVersion   Version = 5 // the version of a job that asks for no other
	LatestVersion Version = 7
)

// VersionVariable names the environment variable that tells a module its version, if that is above BaseVersion. A
// module whose binary contains this name thereby declares that it can use newer kernels.
const VersionVariable = "MESH_KERNELS"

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
