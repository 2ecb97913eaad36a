package provider

import (
	"path/filepath"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/erasure"
)

// openErasures loads the lists of the data that the node must erase.
func (p *Provider) openErasures() (*erasure.Table, error) {
	c := erasure.Config{
		Blobs: p.cfg.Blobs, Log: p.cfg.Log,
		InUse: func(job record.Ref, blobs []record.Ref) bool {
			return p.leases.usesData(job, blobs) || p.owed.HasOutputsOf(job)
		},
		EraseWorker: func(job record.Signed[record.Job]) error { return p.cfg.Pool.Erase(workerName(job)) },
	}
	if p.cfg.Dir != "" {
		c.Dir = filepath.Join(p.cfg.Dir, "erase")
	}
	return erasure.Open(c)
}

// workerName returns the name under which tasks share a worker and a cache of compiled modules. A job without retention
// has its own, so that both can be erased while the tenant's other jobs run.
func workerName(job record.Signed[record.Job]) string {
	if job.Value.NoRetention {
		return job.By().String() + "/" + job.Ref().String()
	}
	return job.By().String()
}
