package provider

import (
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/wire"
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

// refuseUnscreened returns the answer to a gateway that would ignore the owner's workload rules.
func refuseUnscreened() error {
	return wire.Refuse(wire.Denied, "bid: the node has workload rules, which this gateway cannot apply")
}
