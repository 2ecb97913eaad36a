package wire

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// A PartiesRequest asks for the keys and accounts in the ledger whose IDs start with a prefix.
type PartiesRequest struct {
	Prefix string `cbor:"1,keyasint"`
}

// A PartiesReply holds the first few matches.
type PartiesReply struct {
	IDs []record.NodeID `cbor:"1,keyasint"`
}

// MaxFacts is the most facts that one request names.
const MaxFacts = 1024

// A FactsRequest names facts of one kind.
type FactsRequest struct {
	Kind account.FactKind `cbor:"1,keyasint"`
	Of   []record.Ref     `cbor:"2,keyasint"`
	// Accounts makes the keeper replace each key in Of by the account that the key acts for.
	Accounts bool `cbor:"3,keyasint,omitempty"`
}

// A FactsReply holds the encoding of each requested fact, which is empty if the fact does not exist.
type FactsReply struct {
	Values [][]byte `cbor:"1,keyasint"`
}

// ReadAccounts returns the account of each ID. An account and an unregistered key map to themselves.
func ReadAccounts(ctx context.Context, k *Keepers, ids []record.NodeID) (map[record.NodeID]record.NodeID, error) {
	accounts := map[record.NodeID]record.NodeID{}
	var distinct []record.Ref
	for _, id := range ids {
		if _, ok := accounts[id]; !ok {
			accounts[id] = id
			distinct = append(distinct, record.Ref(id))
		}
	}
	for page := range slices.Chunk(distinct, MaxFacts) {
		keys, err := ReadFacts[account.KeyState](ctx, k, FactsRequest{Kind: account.FactKey, Of: page})
		if err != nil {
			return nil, err
		}
		for i, key := range keys {
			id := record.NodeID(page[i])
			accounts[id] = cmp.Or(key.Account, id)
		}
	}
	return accounts, nil
}

// ReadFacts returns the requested facts in order. A fact that does not exist is the zero value of T.
func ReadFacts[T any](ctx context.Context, k *Keepers, q FactsRequest) ([]T, error) {
	rep, err := Ask(ctx, k, Facts, q)
	if err != nil {
		return nil, err
	}
	if len(rep.Values) != len(q.Of) {
		return nil, Refuse(Internal, fmt.Sprintf("facts: got %d values for %d names", len(rep.Values), len(q.Of)))
	}
	values := make([]T, len(q.Of))
	for i, b := range rep.Values {
		if len(b) == 0 {
			continue
		}
		if err := record.Decode(b, &values[i]); err != nil {
			return nil, fmt.Errorf("facts: %w", err)
		}
	}
	return values, nil
}
