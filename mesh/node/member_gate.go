package node

import (
	"context"
	"sync"
	"time"

	"idlemesh/mesh/wire"
)

const (
	// memberTTL is how long the keepers' word that a key is a member holds, and so how long a removed member can ask on.
	memberTTL = 10 * time.Second
	// admissionTimeout limits the wait for the keepers when their word is renewed.
	admissionTimeout = time.Second
)

// A memberGate keeps the node of a team or of a closed mesh from answering those who are not members. It is safe for
// concurrent use.
type memberGate struct {
	n       *Node
	keepers *wire.Keepers
	until   sync.Map // for each member, the time until which the keepers' word holds
}

// check returns a Denied error unless the caller is a member. A node's operator and the keys in the mesh file need no
// ledger, because the keepers must reach each other before there is one.
func (g *memberGate) check(ctx context.Context, c wire.Caller) error {
	m := g.n.current()
	_, isWitness := m.Witness(c.ID)
	if c.Roles&(wire.Gateway|wire.Keeper|wire.Operator) != 0 || isWitness || m.IsOperator(c.ID) {
		return nil
	}
	if g.n.cfg.Closed {
		return wire.Refuse(wire.Denied, "this node is in single-node mode, and serves only the keys of its own home")
	}
	if g.n.ledger != nil {
		if admitted, _ := g.n.ledger.Admitted(c.ID); admitted { // Otherwise this replica may be behind or damaged.
			return nil
		}
	}
	until, wasMember := g.until.Load(c.ID)
	if wasMember && time.Now().Before(until.(time.Time)) {
		return nil
	}
	if wasMember {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, admissionTimeout)
		defer cancel()
	}
	_, err := wire.Ask(ctx, g.keepers, wire.Admission, wire.BalanceRequest{Of: c.ID})
	switch {
	case wire.Is(err, wire.Denied):
		g.until.Delete(c.ID)
		return err
	case err == nil || wasMember: // A member stays one while the keepers are down.
		g.until.Store(c.ID, time.Now().Add(memberTTL))
		return nil
	}
	return err
}
