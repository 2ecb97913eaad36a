package provider

import (
	"path/filepath"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/erasure"
)

// openErasures loads the lists of the data that the node must erase.
func (p *Provider) openErasures() (*erasure.Table, error) {
	c := erasure.Config{
		Blobs: p.cfg.Blobs, InUse: p.usesData, Log: p.cfg.Log,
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

// usesData reports whether a running task belongs to a job or reads one of some blobs.
func (p *Provider) usesData(job record.Ref, blobs []record.Ref) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.leases.all {
		inputs := l.inputSizes()
		isInput := func(ref record.Ref) bool { return inputs[ref] > 0 }
		if !l.ended() && (l.signed.Value.Job == job || slices.ContainsFunc(blobs, isInput)) {
			return true
		}
	}
	return false
}
