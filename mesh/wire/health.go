package wire

import "idlemesh/ledger/record"

// A ProblemKind classifies a Problem. It is the label of the metric idlemesh_problem.
type ProblemKind string

// Kinds of problems.
const (
	ProblemDiskFull     ProblemKind = "disk_full"
	ProblemIO           ProblemKind = "io_error"
	ProblemStateFile    ProblemKind = "state_file" // a file is damaged
	ProblemClock        ProblemKind = "clock"
	ProblemDuplicateKey ProblemKind = "duplicate_key" // another node uses this node's key
	ProblemUnreachable  ProblemKind = "unreachable"   // the node cannot reach a gateway or the keepers
	ProblemNoLeader     ProblemKind = "no_leader"
	ProblemOverloaded   ProblemKind = "overloaded"
	ProblemBackup       ProblemKind = "backup"       // the last scheduled backup has failed
	ProblemWrongKernel  ProblemKind = "wrong_kernel" // a device runs without a fast kernel that has failed a test
	ProblemOutdated     ProblemKind = "outdated"     // the mesh has a release or a feature level that this node lacks
	ProblemSplit        ProblemKind = "split"        // a keeper has entries of a team's losing fork
)

// ProblemKinds lists the kinds that this release reports.
func ProblemKinds() []ProblemKind {
	return []ProblemKind{
		ProblemDiskFull, ProblemIO, ProblemStateFile, ProblemClock, ProblemDuplicateKey, ProblemUnreachable,
		ProblemNoLeader, ProblemOverloaded, ProblemBackup, ProblemWrongKernel, ProblemOutdated, ProblemSplit,
	}
}

// A Problem is a fault that a node has now. The node stops reporting it when its cause is gone.
type Problem struct {
	Kind   ProblemKind `cbor:"1,keyasint" json:"kind"`
	Detail string      `cbor:"2,keyasint" json:"detail"` // the cause and the next step
	// Blocking is set if the node cannot do its job.
	Blocking bool `cbor:"3,keyasint,omitempty" json:"blocking"`
}

// A HealthReply describes a node's condition. A node that is neither a gateway nor a keeper tells only its operator
// more than the time.
type HealthReply struct {
	// SystemTime is the time of the machine's clock. Time is the one that the node uses, which differs while the other
	// members contradict that clock.
	SystemTime record.Millis `cbor:"1,keyasint" json:"system_time_ms"`
	Time       record.Millis `cbor:"2,keyasint" json:"time_ms"`
	Problems   []Problem     `cbor:"3,keyasint,omitempty" json:"problems,omitempty"`
	// DiskFree is the free space on the file system of the node's directory, in bytes.
	DiskFree uint64 `cbor:"4,keyasint,omitempty" json:"disk_free_bytes"`
	// Queued counts the tasks that wait for a slot on a gateway, and Providers those whose adverts it has.
	Queued    uint32 `cbor:"5,keyasint,omitempty" json:"queued_tasks"`
	Providers uint32 `cbor:"6,keyasint,omitempty" json:"providers"`
}

// An ArchiveRequest asks a keeper to move the entries from before a time to a directory on its own machine.
type ArchiveRequest struct {
	Dir    string        `cbor:"1,keyasint"`
	Before record.Millis `cbor:"2,keyasint"`
}

// An ArchiveReply reports progress. The last one has the number of entries in the archive.
type ArchiveReply struct {
	Done  uint64 `cbor:"1,keyasint"`
	Total uint64 `cbor:"2,keyasint"`
}
