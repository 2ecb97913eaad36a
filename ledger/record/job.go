package record

import (
	"crypto/sha256"
	"fmt"
	"slices"
)

// A Job holds the public terms under which a tenant asks the mesh to run a module. Its ID is the hash of the signed
// bytes, so resubmitting the same signed job has no effect. The module and its inputs are private, and are listed in
// a separate, encrypted Body.
type Job struct {
	Body      Ref    `cbor:"1,keyasint"` // hash of the encrypted Body blob
	Shards    uint32 `cbor:"2,keyasint"` // number of tasks, at least 1
	Tier      Tier   `cbor:"3,keyasint"`
	MaxPrice  Amount `cbor:"4,keyasint"` // price limit per hour of reference-GPU work
	MaxTotal  Amount `cbor:"5,keyasint"` // spending limit for the whole job, held in escrow
	Needs     Needs  `cbor:"6,keyasint"`
	Limits    Limits `cbor:"7,keyasint"`
	Retries   uint32 `cbor:"8,keyasint"`  // extra attempts that a task gets when its node is lost
	Retention Millis `cbor:"9,keyasint"`  // how long outputs and logs are kept after the job ends
	Expires   Millis `cbor:"10,keyasint"` // latest time at which a task may start
	Nonce     []byte `cbor:"11,keyasint"` // 16 bytes
	// Delegate is the gateway that the tenant submits the job to. It may sign leases and vouchers up to MaxTotal on
	// the tenant's behalf, so the tenant need not stay online.
	Delegate NodeID `cbor:"12,keyasint"`
	// Preemptions is how many times each task may be preempted by a task of a higher tier. A preempted task resumes
	// from its last snapshot on another node and does not use up an attempt.
	Preemptions uint32 `cbor:"13,keyasint,omitempty"`
	// Audit says who may read the data needed to replay the job's tasks.
	Audit Audit `cbor:"14,keyasint,omitempty"`
	// Auditors restricts auditing to the listed keepers, who must be at least a quorum. Empty means all keepers.
	Auditors []NodeID `cbor:"15,keyasint,omitempty"`
	// Standbys lists the gateways that store a copy of the job's data and may take over the job, in order of
	// preference. They have the authority of Delegate, and running leases continue under them. The field requires
	// LevelFailover.
	Standbys []NodeID `cbor:"16,keyasint,omitempty"`
	// NoRetention makes providers erase their copies of the job's data when the tenant erases the job, or at the latest
	// when Retention ends. The field requires LevelFailover.
	NoRetention bool `cbor:"17,keyasint,omitempty"`
	// Check says which of the job's tasks are recomputed. The field requires LevelTrust.
	Check CheckMode `cbor:"18,keyasint,omitempty"`
}

// MaxStandbys is the maximum number of standby gateways of a job.
const MaxStandbys = 8

// Gateways returns the job's delegate followed by its standbys.
func (j Job) Gateways() []NodeID { return append([]NodeID{j.Delegate}, j.Standbys...) }

// HasGateway reports whether id is the job's delegate or one of its standbys.
func (j Job) HasGateway(id NodeID) bool { return id == j.Delegate || slices.Contains(j.Standbys, id) }

// Replicated reports whether the job has standbys. The leases of a replicated job survive an adoption.
func (j Job) Replicated() bool { return len(j.Standbys) > 0 }

// IsDurable reports whether the job is a durable service, whose state survives the loss of its provider.
func (j Job) IsDurable() bool { return j.Needs.Features&FeatureDurable != 0 }

// HasOwnKernels reports whether the job's module brings its own kernels.
func (j Job) HasOwnKernels() bool { return j.Needs.Features&FeatureOwnKernels != 0 }

// HasLargeOutputs reports whether the job's tenant has asked for more than the default limit on outputs.
func (j Job) HasLargeOutputs() bool { return j.Needs.Features&FeatureLargeOutputs != 0 }

// HasParts reports whether the job's providers commit to each response and snapshot. See FeatureParts.
func (j Job) HasParts() bool { return j.Check != Unchecked && j.Needs.Features&FeatureParts != 0 }

// HasEvidence reports whether the job's providers also commit to their states. See FeatureEvidence.
func (j Job) HasEvidence() bool { return j.HasParts() && j.Needs.Features&FeatureEvidence != 0 }

// HasDigests reports whether the job's traces hold only digests of its messages, which its gateway keeps. See
// FeatureDigests.
func (j Job) HasDigests() bool { return j.HasEvidence() && j.Needs.Features&FeatureDigests != 0 }

// ExactFeatures are the features of a job that only exact devices may run.
const ExactFeatures = FeatureExact | FeatureEvidence

// IsExact reports whether the job has ExactFeatures. Its checks allow no tolerance before an inexact kernel, whatever
// the provider says about its device.
func (j Job) IsExact() bool { return j.Needs.Features&ExactFeatures == ExactFeatures }

// Requires returns the features that a provider needs to run the job.
func (j Job) Requires() (f Features) {
	if j.Replicated() {
		f |= FeatureStandbys
	}
	if j.NoRetention {
		f |= FeatureErasure
	}
	if j.Needs.GPUs > 0 {
		f |= FeatureDevices
	}
	if j.Needs.Trust != nil { // A provider of an older release could not decode the job.
		f |= FeatureChallenges
	}
	if j.Needs.Class != 0 {
		f |= FeatureClasses
	}
	return f | j.Needs.Features | j.Check.requires()
}

// Type implements Record.
func (Job) Type() Type { return "idlemesh/job" }

// Needs lists the hard placement constraints of a job. A zero field imposes no constraint.
type Needs struct {
	Region string `cbor:"1,keyasint,omitempty" json:"region,omitempty"`
	Model  string `cbor:"2,keyasint,omitempty" json:"gpu,omitempty"`      // device model
	VRAM   uint64 `cbor:"3,keyasint,omitempty" json:"min_vram,omitempty"` // minimum device memory in bytes
	Near   NodeID `cbor:"4,keyasint,omitzero" json:"near,omitzero"`       // gateway from which MaxRTT is measured
	MaxRTT Millis `cbor:"5,keyasint,omitempty" json:"max_rtt,omitempty"`
	// Reliability is the minimum reliability of the provider, in ppm.
	Reliability uint32 `cbor:"6,keyasint,omitempty" json:"min_reliability,omitempty"`
	// Node, if set, is the only node that may run the job.
	Node NodeID `cbor:"7,keyasint,omitzero" json:"node,omitzero"`
	// GPUs is the number of devices of one node that each task gets. Model and VRAM apply to each of them. Zero means
	// one. Any other value requires LevelDevices.
	GPUs uint32 `cbor:"8,keyasint,omitempty" json:"gpus,omitempty"`
	// Trust requires a badge, an isolation grade or one of a list of providers. The field requires LevelTrust.
	Trust *Trust `cbor:"9,keyasint,omitempty" json:"trust,omitempty"`
	// Features holds the provider features that the job's module needs. The field requires LevelCommerce, and must
	// include one that only releases with that level have, because older providers could not decode the job.
	Features Features `cbor:"10,keyasint,omitempty" json:"features,omitempty"`
	// Class selects the speed by which devices are ranked for the job. The field requires LevelBilling.
	Class Class `cbor:"11,keyasint,omitempty" json:"class,omitempty"`
}

// Limits holds the resource limits of one task.
type Limits struct {
	Memory uint64 `cbor:"1,keyasint"`           // bytes of guest memory
	Wall   uint64 `cbor:"2,keyasint"`           // wall time in milliseconds
	Output uint64 `cbor:"3,keyasint"`           // bytes, stdout and stderr included
	VRAM   uint64 `cbor:"4,keyasint"`           // bytes of device memory
	Fuel   uint64 `cbor:"5,keyasint,omitempty"` // fuel for the guest's own code; zero means no limit
}

// A Body describes what a job runs. It is sealed (encrypted) to the tenant, the delegate and the providers that hold
// a lease. The public log contains only its Ref.
type Body struct {
	Name   string            `cbor:"1,keyasint,omitempty"` // display name of the module
	Module Blob              `cbor:"2,keyasint"`
	Inputs []Input           `cbor:"3,keyasint,omitempty"`
	Args   []string          `cbor:"4,keyasint,omitempty"`
	Env    map[string]string `cbor:"5,keyasint,omitempty"`
	Labels map[string]string `cbor:"6,keyasint,omitempty"`
	Seed   []byte            `cbor:"7,keyasint"` // 32 bytes
	// If Record is true, each task writes a transcript from which it can be replayed.
	Record bool `cbor:"8,keyasint,omitempty"`
	// Secrets holds confidential files for the module, such as credentials. The tenant encrypts them so that only the
	// node selected by Needs.Node can read them.
	Secrets []byte `cbor:"9,keyasint,omitempty"`
	// Service marks a module that serves requests. Reaching the time limit counts as success for such a module.
	Service bool `cbor:"10,keyasint,omitempty"`
	// Overflow is how long a task waits for one of the tenant's own nodes before it may run on another party's node.
	// Zero means 30 s, and a negative value means waiting forever.
	Overflow Millis `cbor:"11,keyasint,omitempty"`
	// Pool enables gang scheduling: the tasks start together, each on its own node, and can exchange messages.
	Pool bool `cbor:"12,keyasint,omitempty"`
	// Nearby places the tasks by the tenant's round trips instead of the gateway's. The field requires LevelFailover.
	Nearby *Nearby `cbor:"14,keyasint,omitempty"`
}

// TaskSeed returns the seed for all randomness in a task. It differs between shards and is the same for every attempt
// of a shard.
func (b Body) TaskSeed(job Ref, shard uint32) []byte {
	h := sha256.New()
	h.Write(b.Seed)
	h.Write(job[:])
	fmt.Fprintf(h, "shard %d", shard)
	return h.Sum(nil)
}

// Blobs lists the blobs that the job needs: the module, the inputs and the packs of directory inputs.
func (b Body) Blobs() []Blob {
	list := []Blob{b.Module}
	for _, in := range b.Inputs {
		list = append(append(list, in.Blob), in.Packs...)
	}
	return list
}

// InputsRef returns the SHA-256 of the concatenated hashes of the job's inputs. A Receipt uses this digest to
// identify the inputs.
func (b Body) InputsRef() Ref {
	h := sha256.New()
	for _, x := range b.Blobs()[1:] {
		h.Write(x.Ref[:])
	}
	return Ref(h.Sum(nil))
}

// An Input is a file or directory that the module sees at /in/Name.
type Input struct {
	Name  string `cbor:"1,keyasint"`
	Blob  Blob   `cbor:"2,keyasint"`           // the file, or a directory's encoded Tree
	Packs []Blob `cbor:"3,keyasint,omitempty"` // a directory's file contents; nil for a file
	Dir   bool   `cbor:"4,keyasint,omitempty"`
}

// A Tree lists the files of a directory, sorted by path.
type Tree struct {
	Files []TreeFile `cbor:"1,keyasint"`
}

// A TreeFile locates one file's bytes in the packs of its directory.
type TreeFile struct {
	_      struct{} `cbor:",toarray"`
	Path   string   // slash-separated, relative, clean
	Pack   uint32
	Offset uint64
	Size   uint64
}

// A Blob is a content-addressed reference to stored bytes, with the key to decrypt them.
type Blob struct {
	Ref  Ref    `cbor:"1,keyasint"` // BLAKE3 hash of the stored bytes
	Size uint64 `cbor:"2,keyasint"` // size in bytes; encryption does not change it
	// Key is the AES-256-CTR key. The counter starts at zero, so a key must never be reused for different contents.
	// Nil means that the blob is not encrypted.
	Key []byte `cbor:"3,keyasint,omitempty"`
}

// Public reports whether the blob is unencrypted, so that its name is the same for every tenant.
func (b Blob) Public() bool { return b.Key == nil }

// A Manifest lists the results of a task. It is encrypted to the tenant and the delegate.
type Manifest struct {
	Outputs []Output `cbor:"1,keyasint,omitempty"` // sorted by name
	Stdout  Blob     `cbor:"2,keyasint,omitzero"`
	Stderr  Blob     `cbor:"3,keyasint,omitzero"`
	Log     Blob     `cbor:"4,keyasint,omitzero"`  // the guest's log messages, one per line
	Metrics []Metric `cbor:"5,keyasint,omitempty"` // last reported value of each metric
	Error   string   `cbor:"6,keyasint,omitempty"` // why the task ended, if it did not exit normally
	// Transcript is the log of all external data that the task received, which is needed to replay the task. Its
	// BLAKE3 hash is stored in the Root field of the receipt.
	Transcript Blob `cbor:"7,keyasint,omitzero"`
	// Unsaved explains why the task could not be snapshotted. Such a task restarts from scratch if its node is lost.
	Unsaved string `cbor:"8,keyasint,omitempty"`
	// Trace is set if the job's tasks can be checked.
	Trace *Trace `cbor:"9,keyasint,omitempty"`
	// Snapshots lists the run's snapshots in order, if the job has FeatureParts. They divide the run into segments, of
	// which a check may draw any. With FeatureEvidence, they are only the places from which the provider reproduces a
	// state.
	Snapshots []Snapshot `cbor:"10,keyasint,omitempty"`
	// State is the snapshot at which a durable service's lease ends as Saved.
	State *Snapshot `cbor:"11,keyasint,omitempty"`
	// Requests lists the large requests in a durable service's trace. The provider keeps them until the lease is
	// delivered, or was not drawn.
	Requests []Message `cbor:"12,keyasint,omitempty"`
}

// MaxManifest is the size in bytes of the largest sealed Manifest. It has room for 65,536 outputs whose paths have
// 16 MiB together, which are the sandbox's limits.
const MaxManifest = 24 << 20

// A Snapshot is the saved state from which a task resumes when its node is lost. It is encrypted for the job's
// gateway, which re-encrypts it for the next provider.
type Snapshot struct {
	Blob Blob  `cbor:"1,keyasint"`
	Used Usage `cbor:"2,keyasint"` // the task's usage up to the snapshot, across all providers
	// Calls is the number of calls that a durable service has answered up to the snapshot.
	Calls uint64 `cbor:"3,keyasint,omitempty"`
	// Session identifies the caller of the last of these calls.
	Session uint64 `cbor:"4,keyasint,omitempty"`
	// Delivered is the head of the run's chain of deliveries after the last of these calls.
	Delivered Ref `cbor:"5,keyasint,omitzero"`
	// Replies lists the large replies that the caller has yet to acknowledge.
	Replies []Message `cbor:"6,keyasint,omitempty"`
}

// Blobs returns the blobs that a task needs to resume from the snapshot.
func (s Snapshot) Blobs() []Blob { return append(MessageBlobs(s.Replies), s.Blob) }

// A Message is a request or a reply of a durable service that is too large for a trace or a snapshot. These hold its
// digest instead.
type Message struct {
	Call   uint64   `cbor:"1,keyasint"` // the number of its call
	Digest [36]byte `cbor:"2,keyasint"` // the BLAKE3 hash, and then the length in little-endian order
	Blob   Blob     `cbor:"3,keyasint"`
}

// MessageBlobs returns the blobs of some messages.
func MessageBlobs(list []Message) (blobs []Blob) {
	for _, m := range list {
		blobs = append(blobs, m.Blob)
	}
	return blobs
}

// An Output is a file the module wrote under /out.
type Output struct {
	Name string `cbor:"1,keyasint"`
	Blob Blob   `cbor:"2,keyasint"`
}

// A Metric is a number the guest reported.
type Metric struct {
	Name  string  `cbor:"1,keyasint" json:"name"`
	Value float64 `cbor:"2,keyasint" json:"value"`
}

// DefaultRetention is the Retention of a job whose tenant has chosen none.
const DefaultRetention Millis = 7 * 24 * 3_600_000

// KeepsOnlyCopies reports whether the job's undownloaded files and its sleeping state outlast its Retention. They do
// unless the tenant has chosen that time.
func (j Job) KeepsOnlyCopies() bool { return j.Retention == DefaultRetention && !j.NoRetention }
