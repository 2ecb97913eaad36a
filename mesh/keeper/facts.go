package keeper

import (
	"context"
	"fmt"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func (k *Keeper) facts(ctx context.Context, _ wire.Caller, q wire.FactsRequest) (rep wire.FactsReply, err error) {
	if len(q.Of) > wire.MaxFacts {
		return rep, wire.Refuse(wire.Invalid,
			fmt.Sprintf("facts: the request names %d facts, the limit is %d", len(q.Of), wire.MaxFacts))
	}
	if err := k.catchUp(ctx); err != nil {
		return rep, err
	}
	names := make([]account.Name, len(q.Of))
	for i, of := range q.Of {
		id := record.NodeID(of)
		if q.Accounts {
			if id, err = k.ledger.AccountOf(id); err != nil {
				return rep, toWireError(err, wire.Internal)
			}
		}
		names[i] = account.Name{Kind: q.Kind, Of: id}
	}
	if rep.Values, err = k.ledger.Facts(names); err != nil {
		return rep, toWireError(err, wire.Internal)
	}
	return rep, nil
}
