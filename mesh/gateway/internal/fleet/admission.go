package fleet

import (
	"context"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

// admissionTTL is how long the keepers' word that a provider is a member holds, in ms. A node loses its membership only
// when its owner releases it.
const admissionTTL = 600_000

// An admissions remembers which providers the keepers have confirmed as members. It is safe for concurrent use.
type admissions struct {
	env   *env.Env
	until sync.Map // for each provider, until when the keepers' word holds
}

// check returns a Denied error for a stranger to a mesh that admits only invited members. The ledger would
// reject that node's leases, so its bids must not win auctions.
func (a *admissions) check(ctx context.Context, node record.NodeID) error {
	if !a.env.Params().Access.InvitedOnly {
		return nil
	}
	if until, ok := a.until.Load(node); ok && until.(record.Millis) > a.env.Now() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, env.BalanceTimeout)
	defer cancel()
	_, err := wire.Ask(ctx, a.env.Keepers, wire.Admission, wire.BalanceRequest{Of: node})
	if err == nil {
		a.until.Store(node, a.env.Now()+admissionTTL)
	}
	return err
}

// reset forgets all confirmations, because an owner has released a node.
func (a *admissions) reset() { a.until.Clear() }
