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

func (k *Keeper) admitted(ctx context.Context, _ wire.Caller, q wire.BalanceRequest) (ack wire.Ack, _ error) {
	if err := k.catchUp(ctx); err != nil {
		return ack, err
	}
	switch ok, err := k.ledger.Admitted(q.Of); {
	case err != nil:
		return ack, toWireError(err, wire.Internal)
	case !ok:
		return ack, &wire.Error{Code: wire.Denied,
			Next: "ask the operator for an invitation, then: meshctl mesh join INVITE",
			Text: fmt.Sprintf("the mesh admits only invited members, and %s is not one", q.Of.Short())}
	}
	return ack, nil
}

// maxParties is enough matches to tell a user that a prefix is ambiguous.
const maxParties = 4

func (k *Keeper) parties(ctx context.Context, _ wire.Caller, q wire.PartiesRequest) (rep wire.PartiesReply, _ error) {
	lo, hi, err := record.IDRange(q.Prefix)
	if err != nil {
		return rep, wire.Refuse(wire.Invalid, err.Error())
	}
	if err := k.catchUp(ctx); err != nil {
		return rep, err
	}
	if rep.IDs, err = k.ledger.Parties(lo, hi, maxParties); err != nil {
		return rep, toWireError(err, wire.Internal)
	}
	return rep, nil
}
