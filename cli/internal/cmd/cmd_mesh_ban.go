package cmd

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/cmd/ledgercmd"
	"idlemesh/cli/internal/invitation"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

func (t commands) banCommand() *cli.Command {
	flags := func(more ...cli.Flag) []cli.Flag {
		reason := &cli.StringFlag{Name: "reason", Usage: "Publish `TEXT` as the reason (required)"}
		return slices.Concat([]cli.Flag{reason}, more, ledgercmd.ApprovalFlags())
	}
	return &cli.Command{
		Name: "ban", Usage: "Ban keys and modules from the mesh, with the approval of a quorum of keepers",
		Subcommands: []*cli.Command{
			{
				Name: "add", Usage: "Ban a key's account or a module until a given time", ArgsUsage: "KEY|SHA256",
				Flags: flags(&cli.StringFlag{
					Name:  "until",
					Usage: "`DATE` of the expiry in UTC, such as 2027-01-31 or 2027-01-31 18:00 (default: in three years)",
				}),
				Description: "meshctl mesh ban add KEY --reason spam --until 2027-01-31 --approve\n" +
					"meshctl mesh ban add SHA256 --reason miner --until 2027-01-31 --approval-out approval",
				Action: term.WithOperands(1, 1, t.addBan),
			},
			{
				Name: "remove", Usage: "Lift a ban before it expires", ArgsUsage: "KEY|SHA256", Flags: flags(),
				Description: "meshctl mesh ban remove KEY --reason mistake --approve",
				Action: term.WithOperands(1, 1, func(c *cli.Context, args []string) error {
					return t.postBan(c, args[0], 0)
				}),
			},
			{
				Name: "list", Usage: "List the bans in force", Description: "meshctl mesh ban list",
				Action: term.NoOperands(t.listBans),
			},
		},
	}
}

func badBan(c *cli.Context, format string, args ...any) error {
	name := term.CommandName(c)
	return term.Usage(name+" --help", term.Prefix(name)+format, args...)
}

func (t commands) addBan(c *cli.Context, args []string) error {
	if !c.IsSet("until") { // The expiry is a whole day, so that keepers who approve on one day approve the same entry.
		const day = 24 * time.Hour
		return t.postBan(c, args[0], record.At(time.Now().Truncate(day).Add((account.MaxBanDays-1)*day)))
	}
	until, err := humanize.ParseDate(c.String("until"))
	if err != nil {
		return badBan(c, "--until: %v", err)
	}
	if !until.After(time.Now()) {
		return badBan(c, "--until: %q is not in the future", c.String("until"))
	}
	return t.postBan(c, args[0], record.At(until))
}

func (t commands) postBan(c *cli.Context, subject string, until record.Millis) error {
	b := record.Ban{Reason: c.String("reason"), Until: until}
	var err error
	if ledgerview.CheckID(subject) == nil || members.IsName(subject) {
		if b.Key, err = t.ledger().PartyID(c, subject); err != nil {
			return err
		}
	} else if b.Module, err = record.ParseModuleHash(subject); err != nil {
		return badBan(c, "%q: expected an ID, a name, or the 64 hex digits that meshctl module show prints", subject)
	}
	if b.Reason == "" {
		return badBan(c, "--reason is required")
	}
	err = localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		b.N = 1
		for e, err := range cl.Entries(ctx, wire.QueryRequest{Kind: record.TypeBan, Reverse: true, Limit: 1}) {
			if err != nil {
				return err
			}
			b.N += e.Value.Ban.N
		}
		if !cl.IsTeam() {
			return nil
		}
		if err := cmp.Or(checkNoOperator(ctx, c, cl, b), checkInvitationsRevocable(ctx, c, cl, b)); err != nil {
			return err
		}
		return approveAlone(c, cl.Mesh().Value)
	})
	if err == nil {
		err = t.ledger().Approved(c, record.Entry{Kind: record.TypeBan, Ban: &b}, nil)
	}
	if err != nil || !term.InTeam(c) || !postsKeyBan(c, b) {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		banned, err := findSubject(ctx, cl, b.Key)
		if err == nil {
			_, err = t.closeInvitations(ctx, cl, banned)
		}
		return err
	})
}

// checkNoOperator refuses the ban of a team's operator, which the ledger accepts below record.LevelOperators.
func checkNoOperator(ctx context.Context, c *cli.Context, cl *client.Client, b record.Ban) error {
	if b.Until == 0 {
		return nil
	}
	operators, errOperators := operatorAccounts(ctx, cl)
	accounts, err := cl.Accounts(ctx, b.Key)
	if err = cmp.Or(errOperators, err); err != nil || !slices.Contains(operators, accounts[b.Key]) {
		return err
	}
	return usageOf(c, "meshctl mesh operator list", "%s is an operator, and cannot be banned", b.Key.Short())
}

// postsKeyBan reports whether the command bans a key. It may instead ban a module, lift a ban or only approve one.
func postsKeyBan(c *cli.Context, b record.Ban) bool {
	return b.Until != 0 && b.Key != (record.NodeID{}) && !c.IsSet("approval-out")
}

// checkInvitationsRevocable refuses a ban if the member knows an open invitation that this user cannot revoke. The
// member could otherwise join again with a new key.
func checkInvitationsRevocable(ctx context.Context, c *cli.Context, cl *client.Client, b record.Ban) error {
	if !postsKeyBan(c, b) || cl.IsOperator() {
		return nil
	}
	banned, err := findSubject(ctx, cl, b.Key)
	if err != nil {
		return err
	}
	known, _, err := invitation.OpenTo(ctx, cl, banned)
	if err != nil || len(known) == 0 {
		return err
	}
	open := known[0].Short()
	return &term.Refusal{Status: 4, Next: "have an operator run: meshctl mesh invitation revoke " + open,
		Text: "mesh ban add: " + b.Key.Short() + " could join again with the open invitation " + open}
}

type banView struct {
	Kind    string     `json:"kind"` // key or module
	Subject string     `json:"subject"`
	Reason  string     `json:"reason"`
	Until   term.Stamp `json:"until"`
	Entry   uint64     `json:"entry"`
}

// readBans returns the bans in force, oldest first. It replays the entries about keys, because a later ban of any key
// of an account replaces an earlier one.
func readBans(ctx context.Context, cl *client.Client) (rows []banView, _ error) {
	var all []wire.OpenRow
	for _, kind := range []record.EntryType{
		record.TypeBan, record.TypeRegister, record.TypeRotate, record.TypeVeto, record.TypeRevoke,
	} {
		for e, err := range cl.Entries(ctx, wire.QueryRequest{Kind: kind}) {
			if err != nil {
				return nil, err
			}
			all = append(all, e)
		}
		if len(all) == 0 {
			return nil, nil
		}
	}
	slices.SortFunc(all, func(x, y wire.OpenRow) int { return int(x.Index) - int(y.Index) })
	var state account.Owners
	for _, e := range all {
		state.Apply(e.By(), e.Time, e.Value)
	}
	now := record.At(time.Now())
	for _, e := range all {
		b := e.Value.Ban
		if b == nil {
			continue
		}
		v, current := banView{"key", b.Key.String(), b.Reason, term.Stamp(b.Until), e.Index}, state.KeyBan(b.Key, now)
		if b.Key == (record.NodeID{}) {
			v.Kind, v.Subject, current = "module", b.Module.String(), state.ModuleBan(b.Module, now)
		}
		if current != nil && current.N == b.N {
			rows = append(rows, v)
		}
	}
	return rows, nil
}

func (t commands) listBans(c *cli.Context) error {
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		rows, err := readBans(ctx, cl)
		if err != nil {
			return err
		}
		short := c.String("output") == "table"
		return term.List(t.Terminal, c, rows, []term.Column[banView]{
			{Head: "subject", Cell: func(v banView) string {
				if short {
					return v.Subject[:12]
				}
				return v.Subject
			}},
			{Head: "kind", Cell: func(v banView) string { return v.Kind }},
			{Head: "until", Cell: func(v banView) string { return v.Until.String() }},
			{Head: "reason", Cell: func(v banView) string { return v.Reason }},
		})
	})
}
