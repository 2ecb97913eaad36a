package gateway

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// admissionTTL is how long the keepers' word that a provider is a member holds, in ms. A node loses its membership only
// when its owner releases it.
const admissionTTL = 600_000

// checkAdmitted returns a Denied error for a stranger to a mesh that admits only invited members. The ledger would
// reject that node's leases, so its bids must not win auctions.
func (g *Gateway) checkAdmitted(ctx context.Context, node record.NodeID) error {
	if !g.currentParams().Access.InvitedOnly {
		return nil
	}
	if until, ok := g.admitted.Load(node); ok && until.(record.Millis) > g.now() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, balanceTimeout)
	defer cancel()
	_, err := wire.Ask(ctx, g.log.keepers, wire.Admission, wire.BalanceRequest{Of: node})
	if err == nil {
		g.admitted.Store(node, g.now()+admissionTTL)
	}
	return err
}
