package provider

import (
	"io"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/workload"
)

// workloadRules returns the owner's workload rules, or nil if it has none.
func (p *Provider) workloadRules() *workload.Rules {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.policy.Workloads.Len() == 0 {
		return nil
	}
	return new(p.policy.Workloads)
}

// checkWorkload applies the rules under which the lease's bid was made. The gateway has applied the same rules, so this
// check fails only if the gateway is dishonest.
func (r *run) checkWorkload(body record.Body) error {
	return admitWorkload(r.ex.cfg.Blobs, r.l.rules, body)
}

// admitWorkload applies rules, which may be nil, to a job whose module is in the blob store.
func admitWorkload(store *blob.Store, rules *workload.Rules, body record.Body) error {
	if rules == nil {
		return nil
	}
	files := taskspec.NewFiles(store)
	defer files.Close()
	at, err := files.Read(body.Module)
	if err != nil {
		return err
	}
	wasm, err := io.ReadAll(io.NewSectionReader(at, 0, int64(min(body.Module.Size, workload.MaxModule))))
	if err != nil {
		return err
	}
	return rules.AdmitJob(workload.Identify(wasm), body)
}

// refuseUnscreened returns the answer to a gateway that would ignore the owner's workload rules.
func refuseUnscreened() error {
	return wire.Refuse(wire.Denied, "bid: the node has workload rules, which this gateway cannot apply")
}
