package executor

import (
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/wire"
)

// hold protects blobs from eviction until the run ends, if the store has a size limit. Otherwise snapshots could evict
// the run's own inputs, whose open files would go on taking disk space that the store no longer counts.
func (r *run) hold(blobs ...record.Blob) {
	if r.ex.host.Limits().Disk == 0 {
		return
	}
	refs := make([]record.Ref, len(blobs))
	for i, b := range blobs {
		refs[i] = b.Ref
	}
	release := r.ex.env.Blobs.Hold(refs...)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.holds = append(r.holds, release)
}

// snapshotRoom returns the largest size in bytes that a lease's snapshot may have. The store must hold two, because the
// previous snapshot is kept until the next is complete. If the store has a size limit, the inputs count against it
// first.
func (ex *Executor) snapshotRoom(l *lease.Lease) uint64 {
	room := uint64(ex.env.Blobs.Capacity())
	if ex.host.Limits().Disk > 0 {
		room -= min(room, l.InputBytes)
	}
	return room / 2
}

// uploadAllowance returns how much longer the upload of some blobs may take because of the owner's limit. Other tasks
// may take a part of the rate.
func (ex *Executor) uploadAllowance(refs []record.Ref) time.Duration {
	if ex.host.Limits().Upload == 0 {
		return 0
	}
	var bytes int64
	for _, ref := range refs {
		size, _ := ex.env.Blobs.Size(ref)
		bytes += size
	}
	return wire.TransferTime(uint64(bytes))
}
