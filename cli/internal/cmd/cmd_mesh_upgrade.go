package cmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
)

func (t commands) upgradeCommand() *cli.Command {
	return &cli.Command{
		Name: "upgrade", Usage: "Raise the mesh's feature level once its members run a release that supports it",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "dry-run", Usage: "List the members and their releases, and change nothing"},
			&cli.BoolFlag{Name: "force",
				Usage: "Upgrade even if providers are too old, or keepers or gateways do not respond"},
		},
		Description: "meshctl mesh upgrade --dry-run\nmeshctl mesh upgrade",
		Action: term.NoOperands(func(c *cli.Context) error {
			return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
				return t.upgrade(ctx, c, cl)
			})
		}),
	}
}

// An upgradeView is the printed outcome of `mesh upgrade`.
type upgradeView struct {
	Level    record.Level           `json:"level"`
	Latest   record.Level           `json:"latest_level"`
	Upgraded bool                   `json:"upgraded"`
	Members  []client.MemberRelease `json:"members"`
}

func (t commands) upgrade(ctx context.Context, c *cli.Context, cl *client.Client) error {
	if c.Bool("dry-run") {
		if err := term.RefuseFlags(c, "force", "cannot be used with --dry-run", "leave one of them out"); err != nil {
			return err
		}
	}
	level, err := cl.Level(ctx)
	if err != nil {
		return err
	}
	notice := time.AfterFunc(time.Second, func() { t.Hint("wait", "a member has just started, or is slow to answer") })
	v := upgradeView{Level: level, Latest: record.LatestLevel, Members: cl.Releases(ctx)}
	notice.Stop()
	var refusal error
	if level < v.Latest && !c.Bool("dry-run") {
		if refusal = checkReleases(v.Members, c.Bool("force")); refusal == nil {
			refusal = raiseLevel(ctx, c, cl)
		}
		if refusal == nil {
			v.Level, v.Upgraded = v.Latest, true
		}
	}
	if done, err := t.Encode(c, v); done {
		return cmp.Or(err, refusal)
	}
	if err := term.List(t.Terminal, c, v.Members, releaseColumns[:]); err != nil || refusal != nil {
		return cmp.Or(err, refusal)
	}
	switch {
	case v.Upgraded:
		t.State("level", fmt.Sprintf("raised from %d to %d", level, v.Level))
	case level < v.Latest:
		t.State("level", fmt.Sprintf("%d; meshctl mesh upgrade raises it to %d", level, v.Latest))
	default:
		t.State("level", fmt.Sprintf("%d; this release supports no higher level", level))
	}
	return nil
}

// raiseLevel writes the upgrade to the ledger. In single-node mode the home's mint key signs it, not the user's.
func raiseLevel(ctx context.Context, c *cli.Context, cl *client.Client) error {
	upgrade := func(ctx context.Context, cl *client.Client, _ record.NodeID) error {
		_, err := cl.Upgrade(ctx, record.LatestLevel)
		return err
	}
	dir, err := localnode.Home(c)
	if err != nil {
		return err
	}
	switch _, joined, err := localnode.JoinedMesh(dir); {
	case err != nil:
		return err
	case joined:
		return upgrade(ctx, cl, record.NodeID{})
	}
	mint, err := identity.Open(localnode.MintKeyFile(dir))
	if err != nil {
		return err
	}
	return localnode.User{Home: dir, Key: mint}.Own(ctx, cl.Mesh(), localnode.EmbeddedBase(dir), upgrade)
}

var releaseColumns = [...]term.Column[client.MemberRelease]{
	term.PartyColumn("node", func(r client.MemberRelease) record.NodeID { return r.Node }),
	{Head: "roles", Cell: func(r client.MemberRelease) string { return strings.Join(r.Roles, ",") }},
	{Head: "status", Cell: func(r client.MemberRelease) string {
		switch {
		case r.Supports == 0:
			return "no response"
		case r.Supports < record.LatestLevel:
			return "too old"
		}
		return "ready"
	}},
	{Head: "version", Cell: func(r client.MemberRelease) string { return cmp.Or(term.Clean(r.Version), "-") }},
}

// checkReleases refuses an upgrade that would stop members. A running keeper or gateway that is too old is refused even
// with force, because it would disagree with the others about the ledger.
func checkReleases(members []client.MemberRelease, force bool) error {
	var old, silent, providers []string
	for _, r := range members {
		switch {
		case r.Supports >= record.LatestLevel:
		case r.Supports == 0:
			silent = append(silent, r.Node.Short())
		case slices.Equal(r.Roles, []string{"provider"}):
			providers = append(providers, r.Node.Short())
		default:
			old = append(old, r.Node.Short())
		}
	}
	refuse := func(why string, nodes []string, next string) error {
		if len(nodes) > 5 {
			nodes = append(nodes[:5], fmt.Sprintf("and %d more", len(nodes)-5))
		}
		return &term.Refusal{Status: 1, Next: next, Text: "mesh upgrade: " + why + ": " + strings.Join(nodes, ", ")}
	}
	switch {
	case len(old) > 0:
		return refuse("these keepers or gateways are too old", old, "upgrade meshctl on them, one at a time")
	case len(silent) > 0 && !force:
		return refuse("these keepers or gateways do not respond", silent,
			"start them, or use --force and upgrade meshctl on them before they start again")
	case len(providers) > 0 && !force:
		return refuse("these providers are too old to run jobs that use the new features", providers,
			"upgrade meshctl on them, or use --force")
	}
	return nil
}
