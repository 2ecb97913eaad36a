package wire

import "idlemesh/ledger/record"

// A TaskSize tells a provider how much data a task has, so that it can keep to its owner's limits. The sizes are
// rounded up to whole MiB, because they are all that a bidder learns about a job's inputs.
type TaskSize struct {
	Inputs uint64 `cbor:"1,keyasint,omitempty"` // bytes of the module and the inputs
	// Missing is the part of Inputs that the provider must download, as far as the gateway knows.
	Missing uint64 `cbor:"2,keyasint,omitempty"`
}

// SizeOf returns the size of a task with the given blobs, for a provider that has cached some of their bytes.
func SizeOf(blobs []record.Blob, cached uint64) TaskSize {
	const unit, largest = 1 << 20, 1 << 60 // The second bound keeps a forged size from overflowing the sum.
	var total uint64
	seen := map[record.Ref]bool{}
	for _, b := range blobs {
		if !seen[b.Ref] {
			seen[b.Ref] = true
			total = min(total+min(b.Size, largest), largest)
		}
	}
	round := func(n uint64) uint64 { return (n + unit - 1) / unit * unit }
	return TaskSize{Inputs: round(total), Missing: round(total - min(total, cached))}
}

// A FitRequest asks a provider whether its owner's limits would ever allow a task.
type FitRequest struct {
	Limits record.Limits `cbor:"1,keyasint"`
	Size   TaskSize      `cbor:"2,keyasint"`
}

// A Use is how much of a resource a node uses, and how much its policy allows. A Limit of zero means none.
type Use struct {
	Used  uint64 `cbor:"1,keyasint" json:"used"`
	Limit uint64 `cbor:"2,keyasint,omitempty" json:"limit,omitempty"`
}

// A ResourcesReply says how much of its machine a provider uses.
type ResourcesReply struct {
	// Disk counts the bytes of inputs, outputs, snapshots and compiled code.
	Disk Use `cbor:"1,keyasint" json:"disk_bytes"`
	// Upload and Download are in bytes per second, over the last few seconds.
	Upload   Use `cbor:"2,keyasint" json:"upload_bytes_per_second"`
	Download Use `cbor:"3,keyasint" json:"download_bytes_per_second"`
	// Threads is the CPU time of the workers, in thousandths of a thread. Its Used is valid only with ThreadsMeasured.
	Threads         Use  `cbor:"4,keyasint" json:"millithreads"`
	ThreadsMeasured bool `cbor:"5,keyasint,omitempty" json:"threads_measured"`
}

// A FreedReply says how many bytes a node has deleted.
type FreedReply struct {
	Bytes uint64 `cbor:"1,keyasint"`
}
