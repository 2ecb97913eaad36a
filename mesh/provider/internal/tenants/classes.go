// Package tenants holds what a provider knows about the keys that send it jobs: whether one belongs to its owner, under
// which ID a policy lists it, and whether its jobs name their kernels truthfully.
//
// All types are safe for concurrent use, and make no call under their locks.
package tenants

import (
	"sync"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/sandbox"
)

// maxClassRecords limits the number of tenants in a classRecords.
const maxClassRecords = 4096

// A classRecords holds, for each tenant, by how much the kernels outside the class that its jobs named have outweighed
// those within it. A device bids a lower rate for the class at which it is faster, so a tenant that names the wrong
// class pays less than the ask. Such a tenant gets no such rate until its later tasks have made up for the difference.
type classRecords map[record.NodeID]record.Work

// add accounts for a run of a job that names a class.
func (all classRecords) add(tenant record.NodeID, class record.Class, u sandbox.Usage, p record.Params) {
	cost := kernel.Cost{FLOP: u.FLOP}
	if class == record.MemoryBound {
		cost = kernel.Cost{Bytes: u.Bytes}
	}
	within := min(kernel.Reference{FLOPS: p.FLOPS, Bandwidth: p.Bandwidth}.Picoseconds(cost)/1000, u.Work)
	outside := uint64(all[tenant]) + u.Work - within
	delete(all, tenant)
	if outside <= within {
		return
	}
	for id := range all {
		if len(all) < maxClassRecords {
			break
		}
		delete(all, id)
	}
	all[tenant] = record.Work(outside - within)
}

// Classes tracks whether tenants truthfully declare the class of kernels on which their jobs spend their time. A device
// bids a different rate for each class, and only truthful tenants get that rate. The zero value is usable.
type Classes struct {
	mu      sync.Mutex
	records classRecords
}

// AddRun compares a run's kernels with the class that its job named.
func (t *Classes) AddRun(job record.Signed[record.Job], u sandbox.Usage, p record.Params) {
	if job.Value.Needs.Class == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.records == nil {
		t.records = classRecords{}
	}
	t.records.add(job.By(), job.Value.Needs.Class, u, p)
}

// Trusts reports whether a tenant gets the rate of the class that its jobs name.
func (t *Classes) Trusts(tenant record.NodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.records[tenant] == 0
}
