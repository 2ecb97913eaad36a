package provider

import (
	"fmt"

	"idlemesh/mesh/wire"
)

// Problems returns what is wrong with the provider now. It does not block.
func (p *Provider) Problems() []wire.Problem {
	return append(p.gatewayProblems(), p.wrongKernelProblems()...)
}

func (p *Provider) gatewayProblems() (all []wire.Problem) {
	gateways := wire.IDs(p.mesh().Gateways)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.uplinks.current != nil {
		gateways = p.uplinks.current
	}
	for _, id := range gateways {
		if err := p.uplinks.refusals[id]; wire.IsDuplicateKey(err) {
			all = append(all, wire.Problem{Kind: wire.ProblemDuplicateKey,
				Detail: fmt.Sprintf("gateway %s: %v; stop one of the two, or give this machine a home of its own",
					id.Short(), err)})
		} else if err != nil {
			all = append(all, wire.Problem{Kind: wire.ProblemUnreachable,
				Detail: fmt.Sprintf("cannot advertise to gateway %s: %v; see meshctl doctor", id.Short(), err)})
		}
	}
	for i := range all {
		all[i].Blocking = len(all) == len(gateways)
	}
	return all
}
