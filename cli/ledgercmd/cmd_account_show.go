package ledgercmd

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/exchange"
	"idlemesh/cli/internal/ledgerview"
	"idlemesh/cli/localnode"
	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
)

func (t Commands) accountShow(c *cli.Context, args []string) (err error) {
	var ids []record.NodeID
	if len(args) == 1 {
		ids = make([]record.NodeID, 1)
		if ids[0], err = t.PartyID(c, args[0]); err != nil {
			return err
		}
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		if ids == nil {
			ids = localnode.OwnIDs(c)
		}
		w, err := ledgerview.WalletOf(ctx, cl, ids[0], ids[1:]...)
		if err != nil {
			return err
		}
		if w.Accounts == nil && len(args) == 0 && term.ForPeople(c) && w.Total.Earned+w.Total.Held == 0 {
			defer t.Hint("next", localnode.HowToGetCredits(ctx, cl))
		}
		if w.Total.Held > 0 && term.ForPeople(c) {
			defer t.Hint("held back", "a payout is held until its check, and a newcomer's half vests over the following weeks")
		}
		return term.Show(t.Terminal, c, w, walletColumns())
	})
}

func walletColumns() []term.Column[ledgerview.Wallet] {
	type wallet = ledgerview.Wallet
	return []term.Column[wallet]{
		{Head: "account", Cell: func(v wallet) string { return v.Account.String() }},
		{Head: "name", Cell: func(v wallet) string { return v.Name }},
		{Head: "free", Cell: func(v wallet) string { return humanize.Credits(v.Free) + " cr" }},
		{Head: "earned", Cell: func(v wallet) string { return humanize.Credits(v.Total.Earned) + " cr" }},
		{Head: "held back", Cell: func(v wallet) string { return humanize.Credits(v.Total.Held) + " cr" }},
		{Head: "bond", Cell: func(v wallet) string { return creditsIfAny(v.Total.Staked) }},
		{Head: "pending", Cell: func(v wallet) string { return creditsIfAny(v.Total.Pending) }},
		{Head: "debt", Cell: func(v wallet) string { return creditsIfAny(v.Debt) }},
		{Head: "node", Cell: func(v wallet) string {
			if v.Node == nil {
				return ""
			}
			s := term.Named(v.Node.Account.Short(), v.Node.Name) + ", included above"
			if v.Node.Free > 0 {
				s += fmt.Sprintf(" except for its free %s cr", humanize.Credits(v.Node.Free))
			}
			return s
		}},
		{Head: "rate", Cell: func(v wallet) string {
			if v.Exchange == nil {
				return ""
			}
			return exchange.Rate(*v.Exchange)
		}},
	}
}

func (t Commands) name(c *cli.Context, args []string) error {
	n := record.Naming{Name: localnode.CleanName(args[0])}
	if err := n.Validate(); err != nil {
		return term.Usage("", "account name: %v", err)
	}
	return t.post(c, record.Entry{Kind: record.TypeName, Naming: &n})
}
