// Package trace defines what a run commits to, so that another node can recompute the run and compare.
//
// A run is a function of its module, its Spec and a few external events, such as service requests and failed
// allocations. The run writes these events. It folds samples of its kernels' results, its device reads and its
// responses into a hash chain, and a checker that is given the events alone must arrive at the same chain.
//
// A step is a host call that can be external or that adds to the chain. Steps and kernel calls are numbered from 1
// through the whole task, also across snapshots. A Reader is not safe for concurrent use.
package trace

// A State is the progress of a run's trace. It is stored in snapshots and reported when the run ends.
type State struct {
	Steps uint64   `cbor:"1,keyasint,omitempty"`
	Calls uint64   `cbor:"2,keyasint,omitempty"` // kernel calls
	Chain [32]byte `cbor:"3,keyasint"`
	// Cut is set if the trace ends before the run does, because the run was interrupted or the events reached Max.
	Cut bool `cbor:"4,keyasint,omitempty"`
	// Tolerant is set once the run has used a device or a kernel that is not exact. From then on, device results are
	// external events and stay out of the chain.
	Tolerant bool `cbor:"5,keyasint,omitempty"`
	// Constrained is set if the node ran out of a resource that another node may have, so that runs may differ.
	Constrained bool `cbor:"6,keyasint,omitempty"`

	// Size is the number of bytes of events. A recomputation counts those that the module has used, and reports Max if the
	// next one would be too large. A recomputation by an older release, which compares no reads, counts none.
	Size       uint64   `cbor:"7,keyasint,omitempty"`
	NextSample uint64   `cbor:"8,keyasint,omitempty"`  // kernel effort at which the next sample is taken
	Info       [32]byte `cbor:"9,keyasint,omitzero"`   // hash of the last Info event
	Samples    uint32   `cbor:"10,keyasint,omitempty"` // number of Sample events
	// Outliers is above zero if a checker has found the trace outside the tolerance.
	Outliers uint32 `cbor:"11,keyasint,omitempty"`
	// Restored is set if the module has read a checkpoint that it wrote in an earlier run.
	Restored bool `cbor:"12,keyasint,omitempty"`
	// Stepped is set if the module has a step function, so that it resumes from snapshots and not from checkpoints.
	Stepped bool `cbor:"13,keyasint,omitempty"`

	// The remaining fields are set only in a run that commits to its states.

	Committed  Commitment `cbor:"14,keyasint,omitzero"`  // the last one
	NextCommit uint64     `cbor:"15,keyasint,omitempty"` // effort below which the state is too large for the next one
	// Used is the number of bytes of events that the module has used. Unlike Size, it is the same in the original run and
	// in a recomputation.
	Used uint64 `cbor:"16,keyasint,omitempty"`
}

// A Probe asks a recomputation about single kernel calls. The run stops once it has answered.
type Probe struct {
	// Calls lists, in increasing order, the kernel calls after which all writable device memory is hashed.
	Calls []uint64 `cbor:"1,keyasint,omitempty"`
	// Open is the kernel call whose operands are hashed, or zero.
	Open uint64 `cbor:"2,keyasint,omitempty"`
}

// MaxProbes limits Probe.Calls.
const MaxProbes = 16

// Last returns the last kernel call that the probe asks about, or zero if it asks nothing.
func (p Probe) Last() uint64 {
	if len(p.Calls) == 0 {
		return p.Open
	}
	return max(p.Open, p.Calls[len(p.Calls)-1])
}

// An Answer is the result of a Probe.
type Answer struct {
	// Digests has one hash for each of Probe.Calls. It is zero for a call that the run did not make.
	Digests [][32]byte `cbor:"1,keyasint,omitempty"`
	// Kernel is the number of the opened call's kernel. Before and After are the BLAKE3 hashes of its opening.
	Kernel uint32   `cbor:"2,keyasint,omitempty"`
	Before [32]byte `cbor:"3,keyasint,omitzero"`
	After  [32]byte `cbor:"4,keyasint,omitzero"`
}

// MaxOpening is the size in bytes of the largest opening that a run exports. An opening is a self-contained kernel
// call: 32 bytes of salt, the command with its operands at offset zero of buffers 1 to 4, and the operands' bytes.
const MaxOpening = 1 << 30
