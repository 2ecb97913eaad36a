package ledgerview

import (
	"cmp"
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// A Wallet shows an account's credits together with those of its home's node.
type Wallet struct {
	Party
	Debt record.Amount `json:"debt_ucr"`
	// Node is the home's node, if it has ever held credits. A node with an owner keeps only its holdback and bond.
	Node     *Party                `json:"node,omitempty"`
	Total    Sums                  `json:"total"`
	Exchange *record.ExchangeTerms `json:"exchange,omitempty"`
}

// A Party is a named account with its balances.
type Party struct {
	wire.BalanceReply
	Name string `json:"name,omitempty"`
}

// Sums add up the balances of an account and its node.
type Sums struct {
	Earned  record.Amount `json:"earned_ucr"`
	Held    record.Amount `json:"held_ucr"`
	Staked  record.Amount `json:"staked_ucr"`
	Pending record.Amount `json:"pending_ucr"`
}

func (t *Sums) add(b wire.BalanceReply) {
	*t = Sums{t.Earned + b.Earned, t.Held + b.Held, t.Staked + b.Staked, t.Pending + b.Pending}
}

// WalletOf reads an account's wallet. At most one node may be given.
func WalletOf(ctx context.Context, cl *client.Client, of record.NodeID, node ...record.NodeID) (w Wallet, _ error) {
	balance, errBalance := cl.Balance(ctx, of)
	names, errNames := cl.Names(ctx, append(node, of)...)
	debt, errDebt := cl.Debt(ctx, of)
	terms, errTerms := cl.ExchangeTerms(ctx)
	if err := cmp.Or(errBalance, errNames, errDebt, errTerms); err != nil {
		return w, err
	}
	w = Wallet{Party: Party{balance, names[of]}, Debt: debt}
	w.Total.add(balance)
	if terms.Price > 0 {
		w.Exchange = &terms
	}
	for _, id := range node {
		b, err := cl.Balance(ctx, id)
		if err != nil {
			return w, err
		}
		if len(b.Accounts) > 0 {
			w.Node = &Party{b, names[id]}
			w.Total.add(b)
		}
	}
	return w, nil
}
