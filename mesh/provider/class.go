package provider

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

// A classTable holds a provider's classRecords. It is safe for concurrent use, and makes no call under its lock.
type classTable struct {
	mu      sync.Mutex
	records classRecords
}

// addRun compares a run's kernels with the class that its job named.
func (t *classTable) addRun(job record.Signed[record.Job], u sandbox.Usage, p record.Params) {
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

// trusts reports whether a tenant gets the rate of the class that its jobs name.
func (t *classTable) trusts(tenant record.NodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.records[tenant] == 0
}

// speedFor returns the speed that the device bids for a class of kernels.
func (d *device) speedFor(class record.Class, p record.Params) uint32 {
	advert := record.Advert{Device: d.info, Bench: d.bench.signed}
	return advert.SpeedFor(class, p)
}
