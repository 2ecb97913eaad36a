package cmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/invitation"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
)

func (t commands) invitationCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name: "invite", Usage: "Print an invitation to the mesh (for operators)",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "credits", Value: "0", Usage: "Grant `CREDITS` to each account that joins"},
				&cli.StringFlag{Name: "uses", Value: "1", Usage: "Admit up to `N` accounts"},
				&cli.StringFlag{Name: "expires", Value: "7d", Usage: "Expire after `DURATION`"},
				&cli.StringFlag{Name: "note", Usage: "Public `TEXT` that says whom the invitation is for"},
			},
			Description: "meshctl mesh invite --credits 5 --uses 10 --expires 7d", Action: term.NoOperands(t.meshInvite),
		},
		{Name: "invitation", Usage: "List and revoke invitations", Subcommands: []*cli.Command{
			{
				Name: "list", Usage: "List the mesh's invitations, newest first",
				Description: "meshctl mesh invitation list", Action: term.NoOperands(t.invitationList),
			},
			{
				Name: "revoke", Usage: "End an invitation; those who have joined stay members", ArgsUsage: "ID|INVITE",
				Description: "meshctl mesh invitation revoke ID", Action: term.WithOperands(1, 1, t.invitationRevoke),
			},
		}},
	}
}

// asOperator connects to the joined mesh, but fails early unless the user is one of its operators.
func (t commands) asOperator(c *cli.Context, use func(context.Context, *client.Client, string) error) error {
	dir, key, err := localnode.HomeAndKey(c)
	if err != nil {
		return err
	}
	m, joined, err := localnode.JoinedMesh(dir)
	notOperator := &term.Refusal{Status: 4, Next: "ask the operator",
		Text: term.Prefix(term.CommandName(c)) + "only the operator of mesh " + m.Value.Name + " can do this"}
	switch {
	case err != nil:
		return err
	case !joined:
		return usageOf(c, "meshctl mesh init", "this home has no mesh")
	case !m.Value.Params.Team && !m.Value.IsOperator(key.ID()):
		return notOperator
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		if cl.IsTeam() { // The team may have changed its operators since this home last asked.
			if err := client.Retry(ctx, func() error { return cl.RefreshMembers(ctx) }); err != nil {
				return err
			}
		}
		if !cl.IsOperator() {
			return notOperator
		}
		return use(ctx, cl, dir)
	})
}

func (t commands) meshInvite(c *cli.Context) error {
	terms, err := invitation.ParseTerms(c.String, time.Now())
	if err != nil {
		return usageOf(c, "meshctl mesh invite --help", "--%v", err)
	}
	return t.asOperator(c, func(ctx context.Context, cl *client.Client, home string) error {
		v, err := invitation.Create(ctx, cl, home, terms)
		if err != nil {
			return err
		}
		if done, err := t.Encode(c, v); done {
			return err
		}
		fmt.Fprintln(t.Out, v.Invite)
		t.hintInvitation(v, cl.IsTeam())
		return nil
	})
}

// hintInvitation prints a new invitation's terms and ID, and the commands with which its recipients can use it.
func (t commands) hintInvitation(v invitation.View, isTeam bool) {
	uses := fmt.Sprintf("%d %s", v.Uses, humanize.Plural(int(v.Uses), "use"))
	if !isTeam {
		uses += ", " + humanize.Credits(v.Credits) + " cr each"
	}
	t.Hint("terms", fmt.Sprintf("%s, expires in %s · keep it secret; it is not shown again", uses, v.Left()))
	t.Hint("id", v.ID.Short())
	if isTeam {
		t.Hint("next", "a colleague runs jobs after meshctl mesh join INVITE")
		t.Hint("or", "also shares a machine with meshctl node run --join INVITE")
		return
	}
	t.Hint("tenants", "meshctl mesh join INVITE")
	t.Hint("providers", "meshctl setup --join INVITE")
}

func invitationColumns() []term.Column[invitation.View] {
	type view = invitation.View
	return []term.Column[view]{
		{Head: "id", Cell: func(v view) string { return v.ID.Short() }},
		{Head: "state", Cell: func(v view) string { return v.State }},
		{Head: "used", Cell: func(v view) string { return fmt.Sprintf("%d of %d", v.Used, v.Uses) }},
		{Head: "credits", Cell: func(v view) string { return humanize.Credits(v.Credits) }, Money: true},
		{Head: "expires in", Cell: view.Left},
		{Head: "note", Cell: func(v view) string { return v.Note }},
	}
}

func (t commands) invitationList(c *cli.Context) error {
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		all, err := invitation.List(ctx, cl)
		if err != nil {
			return err
		}
		return term.List(t.Terminal, c, all, invitationColumns())
	})
}

func (t commands) invitationRevoke(c *cli.Context, args []string) error {
	prefix := args[0]
	if client.IsInvite(prefix) {
		v, err := client.ParseInvite(prefix)
		prefix = v.ID().String()
		if err != nil {
			return usageOf(c, "", "%v", err)
		}
	}
	return t.asOperator(c, func(ctx context.Context, cl *client.Client, _ string) error {
		all, err := invitation.List(ctx, cl)
		if err != nil {
			return err
		}
		all = slices.DeleteFunc(all, func(v invitation.View) bool {
			return prefix == "" || !strings.HasPrefix(v.ID.String(), prefix)
		})
		if len(all) != 1 {
			return &term.Refusal{Status: 5, Next: "meshctl mesh invitation list",
				Text: fmt.Sprintf("%d invitations have an ID that starts with %.52q", len(all), prefix)}
		}
		if err := cl.RevokeInvitation(ctx, all[0].ID); err != nil {
			return err
		}
		all[0].State = "revoked"
		return term.Show(t.Terminal, c, all[0], invitationColumns())
	})
}
