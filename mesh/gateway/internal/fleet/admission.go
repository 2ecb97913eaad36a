package fleet

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

// admissionTTL is how long the keepers' word that a provider is a member holds, in ms. A node loses its membership only
// when its owner releases it.
const admissionTTL = 600_000

// checkAdmitted returns a Denied error for a stranger to a mesh that admits only invited members. The ledger would
// reject that node's leases, so its bids must not win auctions.
func (f *Service) checkAdmitted(ctx context.Context, node record.NodeID) error {
	if !f.env.Params().Access.InvitedOnly {
		return nil
	}
	if until, ok := f.admitted.Load(node); ok && until.(record.Millis) > f.env.Now() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, env.BalanceTimeout)
	defer cancel()
	_, err := wire.Ask(ctx, f.env.Keepers, wire.Admission, wire.BalanceRequest{Of: node})
	if err == nil {
		f.admitted.Store(node, f.env.Now()+admissionTTL)
	}
	return err
}
