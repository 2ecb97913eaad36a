package provider

import (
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
	if delete(all, tenant); outside <= within {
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

// recordClass compares a run's kernels with the class that its job named.
func (p *Provider) recordClass(job record.Signed[record.Job], u sandbox.Usage) {
	if job.Value.Needs.Class == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.classes == nil {
		p.classes = classRecords{}
	}
	p.classes.add(job.By(), job.Value.Needs.Class, u, p.cfg.Mesh.Params)
}

// biddingLocked returns a device with the speed that it bids for a job.
func (p *Provider) biddingLocked(d *device, job record.Signed[record.Job]) record.Device {
	info := d.info
	if p.classes[job.By()] == 0 {
		advert := record.Advert{Device: d.info, Bench: d.bench.signed}
		info.Speed = advert.SpeedFor(job.Value.Needs.Class, p.cfg.Mesh.Params)
	}
	return info
}
