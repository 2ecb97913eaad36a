package provider

import (
	"context"
	"errors"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// ownerCacheTTL is how long the result of an ownership check is cached, in ms.
const ownerCacheTTL = 10_000

var errNotOwner = errors.New("the tenant does not own this node and has no current reservation for it")

// An ownership finds out whether a key belongs to the account that owns this node. It is safe for concurrent use.
type ownership struct {
	*env

	mu         sync.Mutex
	key        record.NodeID // last key verified to belong to the owner
	verifiedAt record.Millis
}

// verify returns an error unless key belongs to the owner. It asks the keepers unless they have recently said so.
func (o *ownership) verify(ctx context.Context, key record.NodeID) error {
	now := o.now()
	o.mu.Lock()
	cached := o.key == key && now <= o.verifiedAt+ownerCacheTTL
	o.mu.Unlock()
	if cached {
		return nil
	}
	if err := o.checkOwner(ctx, key); err != nil {
		return err
	}
	now = o.now()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.key, o.verifiedAt = key, now
	return nil
}

// checkOwner asks the keepers whether key belongs to the account that owns this node.
func (o *ownership) checkOwner(ctx context.Context, key record.NodeID) error {
	self, err := wire.Ask(ctx, o.keepers, wire.Balance, wire.BalanceRequest{Of: o.cfg.Key.ID()})
	if err != nil {
		return err
	}
	// The ledger may list this node under its account ID or, if ownership was recorded before the account existed,
	// under its key. Try both.
	for _, name := range []record.NodeID{self.Account, o.cfg.Key.ID()} {
		for row, err := range wire.AskStream(ctx, o.keepers, wire.Query,
			wire.QueryRequest{Node: name, Kind: record.TypeOwn, Reverse: true, Limit: 1}) {
			if err != nil {
				return err
			}
			e, err := row.Open(record.TypeOwn)
			if err != nil || e.Value.Own.Node == nil {
				return errors.Join(err, errNotOwner)
			}
			return o.checkAccount(ctx, key, e.Value.Own.Node.Value.Owner)
		}
	}
	return errNotOwner
}

func (o *ownership) checkAccount(ctx context.Context, key, owner record.NodeID) error {
	of, errKey := wire.Ask(ctx, o.keepers, wire.Balance, wire.BalanceRequest{Of: key})
	want, errOwner := wire.Ask(ctx, o.keepers, wire.Balance, wire.BalanceRequest{Of: owner})
	if err := errors.Join(errKey, errOwner); err != nil || of.Account != want.Account {
		return errors.Join(err, errNotOwner)
	}
	return nil
}
