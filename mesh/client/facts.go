package client

import (
	"context"
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// factsOf reads one kind of fact for each of some keys.
func (c *Client) factsOf[T any, K ~[32]byte](ctx context.Context, q wire.FactsRequest, keys ...K) (all []T, _ error) {
	for page := range slices.Chunk(keys, wire.MaxFacts) {
		q.Of = make([]record.Ref, len(page))
		for i, k := range page {
			q.Of[i] = record.Ref(k)
		}
		values, err := wire.ReadFacts[T](ctx, c.keepers, q)
		if err != nil {
			return nil, err
		}
		all = append(all, values...)
	}
	return all, nil
}

func (c *Client) factOf[T any, K ~[32]byte](ctx context.Context, q wire.FactsRequest, key K) (value T, _ error) {
	values, err := c.factsOf[T](ctx, q, key)
	if err != nil {
		return value, err
	}
	return values[0], nil
}

// Names returns the names of those keys and accounts that have one. A name is its owner's own choice and is not unique.
func (c *Client) Names(ctx context.Context, ids ...record.NodeID) (map[record.NodeID]string, error) {
	list, err := c.factsOf[string](ctx, wire.FactsRequest{Kind: account.FactName, Accounts: true}, ids...)
	names := map[record.NodeID]string{}
	for i, name := range list {
		if name != "" && (record.Naming{Name: name}).Validate() == nil { // The keeper is not trusted.
			names[ids[i]] = name
		}
	}
	return names, err
}

// Accounts returns the account of each ID. An account and an unregistered key map to themselves.
func (c *Client) Accounts(ctx context.Context, ids ...record.NodeID) (map[record.NodeID]record.NodeID, error) {
	return wire.ReadAccounts(ctx, c.keepers, ids)
}

// Owner returns the account that receives a node's earnings, or zero if the node has no owner.
func (c *Client) Owner(ctx context.Context, node record.NodeID) (record.NodeID, error) {
	return c.factOf[record.NodeID](ctx, wire.FactsRequest{Kind: account.FactOwner, Accounts: true}, node)
}

// ActiveAccount returns the account for which a key may sign now. It fails with Denied for a replaced or revoked key.
func (c *Client) ActiveAccount(ctx context.Context, key record.NodeID) (record.NodeID, error) {
	b, err := c.Balance(ctx, key)
	if err != nil || b.Account == key {
		return key, err
	}
	h, err := c.factOf[account.Holder](ctx, wire.FactsRequest{Kind: account.FactHolder}, b.Account)
	if err == nil && h.At(record.At(c.now())) != key {
		err = wire.Refuse(wire.Denied, "key "+key.Short()+" was replaced or revoked")
	}
	return b.Account, err
}

// ActiveKey returns the ID of the key that signs for an account now, or zero if that key was revoked.
func (c *Client) ActiveKey(ctx context.Context, of record.NodeID) (record.NodeID, error) {
	h, err := c.factOf[account.Holder](ctx, wire.FactsRequest{Kind: account.FactHolder}, of)
	if err != nil || h == (account.Holder{}) { // An unregistered key is its own account.
		return of, err
	}
	return h.At(record.At(c.now())), nil
}

// CheckAdmitted fails with Denied if the mesh admits only invited members and the key is not one.
func (c *Client) CheckAdmitted(ctx context.Context, key record.NodeID) error {
	p, err := c.Params(ctx)
	if err == nil && p.Access.InvitedOnly {
		_, err = wire.Ask(ctx, c.keepers, wire.Admission, wire.BalanceRequest{Of: key})
	}
	return err
}

// Debt returns what an account owes because a payment for its credits was reversed.
func (c *Client) Debt(ctx context.Context, of record.NodeID) (record.Amount, error) {
	return c.factOf[record.Amount](ctx, wire.FactsRequest{Kind: account.FactDebt, Accounts: true}, of)
}

// ExchangeTerms returns the price of credits. The price is zero if the operator has set none.
func (c *Client) ExchangeTerms(ctx context.Context) (record.ExchangeTerms, error) {
	return c.factOf[record.ExchangeTerms](ctx, wire.FactsRequest{Kind: account.FactExchange}, record.Ref{})
}

// A Withdrawal is a request to pay out credits, with its current state.
type Withdrawal struct {
	ID       record.Ref
	Index    uint64 // of the request in the ledger
	Time     record.Millis
	External string // the author's note on whom to pay
	account.Withdrawal
}

// Withdrawals returns the withdrawals that were requested at or after a ledger index, oldest first.
func (c *Client) Withdrawals(ctx context.Context, from uint64) (all []Withdrawal, _ error) {
	var ids []record.Ref
	for e, err := range c.Entries(ctx, wire.QueryRequest{Kind: record.TypeWithdraw, From: from}) {
		if err != nil {
			return nil, err
		}
		ids = append(ids, e.Value.Name(e.By()))
		all = append(all, Withdrawal{ID: ids[len(ids)-1], Index: e.Index, Time: e.Time,
			External: e.Value.Withdraw.External})
	}
	states, err := c.factsOf[account.Withdrawal](ctx, wire.FactsRequest{Kind: account.FactWithdrawal}, ids...)
	for i, s := range states {
		all[i].Withdrawal = s
		if s.Amount == 0 {
			return nil, wire.Refuse(wire.Unavailable, "a keeper does not know of a withdrawal yet; try again")
		}
	}
	return all, err
}

// Parties returns a few of the keys and accounts in the ledger whose IDs start with a prefix.
func (c *Client) Parties(ctx context.Context, prefix string) ([]record.NodeID, error) {
	rep, err := wire.Ask(ctx, c.keepers, wire.Parties, wire.PartiesRequest{Prefix: prefix})
	return rep.IDs, err
}

// InvitedCredits returns the part of an account's free balance that comes from invitations.
func (c *Client) InvitedCredits(ctx context.Context, of record.NodeID) (account.Invited, error) {
	return c.factOf[account.Invited](ctx, wire.FactsRequest{Kind: account.FactInvitedCredits},
		account.ID{Kind: account.Tenant, Owner: of}.FactKey())
}

// Restrictions returns what a team's operators have decided about each of some members and nodes.
func (c *Client) Restrictions(ctx context.Context, ids ...record.NodeID) ([]account.Restrictions, error) {
	return c.factsOf[account.Restrictions](ctx, wire.FactsRequest{Kind: account.FactRestrictions, Accounts: true}, ids...)
}

// HaveAttested reports for each of some nodes whether it has ever published a benchmark, as every provider does.
func (c *Client) HaveAttested(ctx context.Context, nodes ...record.NodeID) (list []bool, _ error) {
	days, err := c.factsOf[uint32](ctx, wire.FactsRequest{Kind: account.FactAttested, Accounts: true}, nodes...)
	for _, day := range days {
		list = append(list, day > 0)
	}
	return list, err
}
