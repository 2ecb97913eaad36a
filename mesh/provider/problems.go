package provider

import (
	"slices"

	"idlemesh/mesh/wire"
)

// Problems returns what is wrong with the provider now. It does not block.
func (p *Provider) Problems() []wire.Problem {
	return slices.Concat(p.uplinks.Problems(p.env.Mesh()), p.devices.wrongKernelProblems(), p.compilerProblems())
}
