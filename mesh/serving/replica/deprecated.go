package replica

import (
	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/serving/apikey"
)

// Deprecated: Use [Pool.Submit].
func (p *Pool) Ask(
	model string, owner string, requests []protocol.Request, charge func(apikey.Picocredits) error,
) (*RequestGroup, error) {
	return p.Submit(model, owner, requests, charge)
}
