package cmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
)

func nameFlag() cli.Flag {
	return &cli.StringFlag{Name: "name",
		Usage: "Public `NAME` of your account and node, when joining with an invitation " +
			"(default: the host name in a team, and none in a market)"}
}

// membershipCommands returns the commands that choose the home's mesh.
func (t commands) membershipCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name: "join", Usage: "Join a mesh, given an invitation, or a node's address and the mesh ID",
			ArgsUsage: "INVITE|ADDR#MESHID", Flags: []cli.Flag{nameFlag()},
			Description: "meshctl mesh join INVITE --name vision-team\nmeshctl mesh join 192.0.2.7:7117#MESHID",
			Action:      term.WithOperands(1, 64, t.meshJoin),
		},
		{
			Name: "leave", Usage: "Return to single-node mode; the mesh's keys, credits and data are kept",
			Description: "meshctl mesh leave", Action: term.NoOperands(t.meshLeave),
		},
		{
			Name: "list", Usage: "List the meshes that this home has joined",
			Description: "meshctl mesh list", Action: term.NoOperands(t.meshList),
		},
		{
			Name: "switch", Usage: "Use another mesh that this home has joined", ArgsUsage: "MESH",
			Description: "meshctl mesh switch lab", Action: term.WithOperands(1, 1, t.meshSwitch),
		},
	}
}

// joinName returns the value of --name.
func joinName(c *cli.Context, where string) (string, error) {
	name := localnode.CleanName(c.String("name"))
	if err := (record.Naming{Name: name}).Validate(); err != nil {
		return "", usageOf(c, "", "--name: %v", err)
	}
	if name != "" && !client.IsInvite(where) {
		return "", usageOf(c, "meshctl account name NAME", "--name applies only to an invitation")
	}
	return name, nil
}

// join joins a mesh from the home in use, or from the profile that was in that mesh before.
func join(
	c *cli.Context, where string, how func(localnode.User, context.Context, string) error,
) (u localnode.User, err error) {
	if u.Name, err = joinName(c, where); err != nil {
		return u, err
	}
	if err = localnode.Return(c, where); err == nil {
		u.Home, u.Key, err = localnode.HomeAndKey(c)
	}
	if err == nil {
		handover.Report(c.Context, "join", u.Name)
		err = how(u, c.Context, where)
	}
	return u, err
}

func (t commands) meshJoin(c *cli.Context, args []string) error {
	if len(args) > 1 && !client.IsInvite(args[0]) {
		_, err := term.Operands(c, 1, 1)
		return err
	}
	where := strings.Join(args, "") // The shell splits an invitation that was wrapped in a mail.
	u, err := join(c, where, localnode.User.Join)
	if err != nil {
		return err
	}
	if !term.ForPeople(c) {
		return t.meshShow(c, u.Home)
	}
	if err := t.meshSummary(u.Home); err != nil {
		return err
	}
	m, _, err := localnode.JoinedMesh(u.Home)
	if err != nil {
		return err
	}
	next := "run a job with meshctl submit hello, or sell this machine's idle time with meshctl setup"
	if m.Value.Params.Team {
		next = "run a job with meshctl submit hello, or share this machine with meshctl node run"
	}
	_ = u.Joined(c.Context, m, func(ctx context.Context, cl *client.Client) error { // The gateway may be down.
		b, err := cl.Balance(ctx, cl.ID())
		if err != nil {
			return err
		}
		name := localnode.Names(ctx, cl, cl.ID())[cl.ID()]
		fmt.Fprintf(t.Out, "account: %s\n", term.Named(b.Account.Short(), name))
		members.WarnIfLikeID(t.Terminal, name)
		if cl.IsTeam() {
			return nil
		}
		fmt.Fprintf(t.Out, "credits: %s\n", humanize.Credits(b.Free))
		if err := cl.CheckAdmitted(ctx, cl.ID()); err != nil {
			next = "this mesh admits only invited members; ask its operator for an invitation"
		} else if b.Free == 0 {
			next = "jobs need credits: " + localnode.HowToGetCredits(ctx, cl) + "; selling needs none: meshctl setup"
		}
		return nil
	})
	t.State("next", next)
	return nil
}

// meshSummary prints the first fields of `mesh show`, in the same syntax.
func (t commands) meshSummary(dir string) error {
	v, err := currentMeshView(dir)
	if err != nil {
		return err
	}
	if v.Params.Team { // The address admits nobody there.
		v.Join = ""
	}
	return t.YAML(struct {
		ID   record.Ref `json:"id"`
		Name string     `json:"name"`
		Join string     `json:"join,omitempty"`
	}{v.ID, v.Name, v.Join})
}

type profileView struct {
	ID      record.Ref `json:"id"`
	Name    string     `json:"name"`
	Current bool       `json:"current"`
	Home    string     `json:"home"`
}

func profileColumns() []term.Column[profileView] {
	return []term.Column[profileView]{
		{Head: "id", Cell: func(v profileView) string { return v.ID.String()[:12] }},
		{Head: "name", Cell: func(v profileView) string { return v.Name }},
		{Head: "current", Cell: func(v profileView) string { return term.YesNo(v.Current) }},
		{Head: "home", Cell: func(v profileView) string { return v.Home }, Wide: true},
	}
}

func joinedMeshes(c *cli.Context) (all []profileView, _ error) {
	profiles, err := localnode.Profiles(c)
	for _, p := range profiles {
		if p.Joined {
			all = append(all, profileView{p.Mesh.Ref(), p.Mesh.Value.Name, p.Current, p.Dir})
		}
	}
	return all, err
}

func (t commands) meshList(c *cli.Context) error {
	all, err := joinedMeshes(c)
	if err != nil {
		return err
	}
	if len(all) == 0 {
		defer t.Hint("next", "meshctl mesh join INVITE, or meshctl mesh init")
	}
	return term.List(t.Terminal, c, all, profileColumns())
}

func (t commands) meshLeave(c *cli.Context) error {
	all, err := joinedMeshes(c)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(v profileView) bool { return v.Current })
	if i < 0 {
		return &term.Refusal{Status: 5, Text: "mesh leave: this home is in no mesh", Next: "meshctl mesh list"}
	}
	if err := localnode.Leave(c); err != nil {
		return err
	}
	all[i].Current = false
	defer t.State("left", fmt.Sprintf("your account is kept; to return: meshctl mesh switch %.12s", all[i].ID))
	return term.Show(t.Terminal, c, all[i], profileColumns())
}

func (t commands) meshSwitch(c *cli.Context, args []string) error {
	all, err := joinedMeshes(c)
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(v profileView) bool {
		return v.Name != args[0] && (len(args[0]) < 4 || !strings.HasPrefix(v.ID.String(), args[0]))
	})
	if len(all) != 1 {
		return &term.Refusal{Status: 5, Next: "meshctl mesh list",
			Text: fmt.Sprintf("mesh switch: this home has joined %d meshes with the name or ID %.80q", len(all), args[0])}
	}
	if err := localnode.Switch(c, all[0].Home); err != nil {
		return err
	}
	all[0].Current = true
	return term.Show(t.Terminal, c, all[0], profileColumns())
}
