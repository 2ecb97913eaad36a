package ledgercmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/exchange"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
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
		escrow, err := ledgerview.Escrow(ctx, cl, w.Account, ledgerview.EscrowJobs)
		if err != nil {
			return err
		}
		draws, err := ledgerview.DrawsOf(ctx, cl, ids...)
		if err != nil {
			return err
		}
		sum := w.Free + escrow + w.Total.Earned + w.Total.Held + w.Total.Staked + w.Total.Pending
		if cl.IsTeam() {
			return term.Show(t.Terminal, c, wallet{w, escrow, sum, draws}, memberColumns())
		}
		if w.Accounts == nil && len(args) == 0 && term.ForPeople(c) && w.Total.Earned+w.Total.Held == 0 {
			defer t.Hint("next", localnode.HowToGetCredits(ctx, cl))
		}
		if w.Total.Held > 0 && term.ForPeople(c) {
			defer t.Hint("held back", "a payout is held until its check, and a newcomer's half vests over the following weeks")
		}
		return term.Show(t.Terminal, c, wallet{w, escrow, sum, draws}, walletColumns())
	})
}

// A wallet accounts for all of an account's credits.
type wallet struct {
	ledgerview.Wallet
	Escrow record.Amount `json:"escrow_ucr"`
	Sum    record.Amount `json:"sum_ucr"` // before any debt
	ledgerview.Draws
}

// memberColumns returns what there is to say about an account in a team.
func memberColumns() []term.Column[wallet] {
	return append(walletColumns()[:2], term.Column[wallet]{Head: "node", Cell: func(v wallet) string {
		if v.Node == nil {
			return ""
		}
		return term.Named(v.Node.Account.Short(), v.Node.Name)
	}})
}

func walletColumns() []term.Column[wallet] {
	return []term.Column[wallet]{
		{Head: "account", Cell: func(v wallet) string { return v.Account.String() }},
		{Head: "name", Cell: func(v wallet) string { return v.Name }},
		{Head: "free", Cell: func(v wallet) string { return humanize.Credits(v.Free) + " cr" }},
		{Head: "in escrow", Cell: func(v wallet) string { return humanize.Credits(v.Escrow) + " cr for open jobs" }},
		{Head: "earned", Cell: func(v wallet) string { return humanize.Credits(v.Total.Earned) + " cr" }},
		{Head: "held back", Cell: func(v wallet) string { return humanize.Credits(v.Total.Held) + " cr" }},
		{Head: "undelivered", Cell: wallet.UndeliveredText},
		{Head: "awaits check", Cell: wallet.AwaitingCheckText},
		{Head: "bond", Cell: func(v wallet) string { return creditsIfAny(v.Total.Staked) }},
		{Head: "pending", Cell: func(v wallet) string {
			return humanize.Credits(v.Total.Pending) + " cr in withdrawals and disputes"
		}},
		{Head: "total", Cell: func(v wallet) string {
			return exchange.Describe(*cmp.Or(v.Exchange, &record.ExchangeTerms{}), v.Sum)
		}},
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
	members.WarnIfLikeID(t.Terminal, n.Name)
	return t.post(c, record.Entry{Kind: record.TypeName, Naming: &n})
}
