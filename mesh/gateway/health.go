package gateway

import "idlemesh/mesh/wire"

// Problems returns what is wrong with the gateway now. It does not block.
func (g *Gateway) Problems() (all []wire.Problem) {
	if !g.env.UpToDate() {
		all = append(all, wire.Problem{Kind: wire.ProblemUnreachable, Blocking: true,
			Detail: "the gateway cannot read the ledger from the keepers; see meshctl mesh keeper list"})
	}
	if detail, overloaded := g.shedder.overload(); overloaded {
		all = append(all, wire.Problem{Kind: wire.ProblemOverloaded, Detail: detail + "; add providers"})
	}
	if err := g.indexErr(); err != nil {
		all = append(all, wire.Problem{Kind: wire.ProblemIO, Blocking: true, Detail: err.Error() + "; restart the node"})
	}
	return all
}
