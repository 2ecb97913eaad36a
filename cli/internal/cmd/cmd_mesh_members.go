package cmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/cmd/ledgercmd"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// dialMembers returns a client for the mesh that the home has joined. It needs no gateway.
func dialMembers(c *cli.Context) (*client.Client, error) {
	dir, key, err := localnode.HomeAndKey(c)
	if err != nil {
		return nil, err
	}
	m, joined, err := localnode.JoinedMesh(dir)
	if err != nil {
		return nil, err
	}
	if !joined {
		return nil, &term.Refusal{
			Status: 5, Text: "no mesh has been created or joined yet",
			Next: "meshctl mesh init, or meshctl mesh join ADDR#MESHID",
		}
	}
	return client.Dial(c.Context, key, m, localnode.User{Home: dir, Key: key}.ClientConfig())
}

// withMembers calls use with a client that has asked the keepers for the current members.
func withMembers(c *cli.Context, use localnode.UseFunc) error {
	cl, err := dialMembers(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	if err := cl.RefreshMembers(c.Context); err != nil {
		return fmt.Errorf("cannot get the current members from the keepers: %w", err)
	}
	return use(c.Context, cl)
}

// showPatience is how long `mesh show` waits for the keepers before it prints the members that the home knows.
const showPatience = time.Second

// refreshMembers updates the home's membership chain if the keepers respond promptly.
func refreshMembers(ctx context.Context, home string) {
	m, joined, _ := localnode.JoinedMesh(home)
	if !joined || len(m.Value.Keepers) == 1 && isOwnNode(home, m.Value.Keepers[0].Key.ID()) {
		return // The only keeper stores each change as it commits it.
	}
	if key, err := ownOrTemporaryKey(home); err == nil {
		localnode.User{Home: home, Key: key, Patience: showPatience}.Refreshed(ctx, m)
	}
}

// ownOrTemporaryKey returns the home's key, which must sign what the home has seen of a team's dismissals. It creates
// no file, because the home may be read-only, or be waiting for its saved keys.
func ownOrTemporaryKey(home string) (identity.Key, error) {
	if _, err := os.Lstat(localnode.KeyFile(home)); err != nil {
		return identity.New()
	}
	return identity.Open(localnode.KeyFile(home))
}

// isOwnNode reports whether id is the home's node. It creates no key.
func isOwnNode(home string, id record.NodeID) bool {
	if _, err := os.Lstat(localnode.NodeKeyFile(home)); err != nil {
		return false
	}
	key, err := identity.Open(localnode.NodeKeyFile(home))
	return err == nil && key.ID() == id
}

// A membersEdit changes the next membership of the client's mesh.
type membersEdit func(ctx context.Context, cl *client.Client, next *record.Membership) error

// changeMembers appends a membership change with the approvals that the flags give, and waits until the home has
// verified it. If added is not nil, it then says how to start the node with that key. A change that would alter
// nothing is not appended.
func (t commands) changeMembers(c *cli.Context, added *record.PublicKey, edit membersEdit) error {
	return withMembers(c, func(ctx context.Context, cl *client.Client) error {
		m := cl.Mesh().Value
		next := m.NextMembership()
		if err := edit(ctx, cl, &next); err != nil {
			return err
		}
		if next.Equal(m.NextMembership()) {
			fmt.Fprintln(t.Err, "the mesh already has these members; nothing was changed")
			return nil
		}
		if err := next.Check(m); err != nil {
			return usageOf(c, "meshctl mesh show", "%v", err)
		}
		if err := approveAlone(c, m); err != nil {
			return err
		}
		e := record.Entry{Kind: record.TypeMembership, Membership: &next}
		if err := t.ledger().Approved(c, e, nil); err != nil || c.IsSet("approval-out") {
			return err
		}
		if err := awaitMembers(ctx, cl, next.N); err != nil {
			return err
		}
		if added != nil {
			fmt.Fprintln(t.Err, "a member's node that runs without role flags takes the new role by itself")
			fmt.Fprintf(t.Err, "on any other, run: meshctl node run %s --join %s\n",
				roleFlags(cl.Mesh().Value, *added), term.ShellWord(joinAddress(c, cl)))
		}
		return nil
	})
}

// roleFlags returns the flags of `node run` for all the roles that a mesh gives to a key.
func roleFlags(m record.Mesh, key record.PublicKey) string {
	var flags []string
	add := func(flag string, list []record.Member) {
		if slices.Contains(wire.IDs(list), key.ID()) {
			flags = append(flags, flag)
		}
	}
	add("--gateway", m.Gateways)
	add("--keeper", m.Keepers)
	add("--witness", m.Witnesses)
	return strings.Join(flags, " ")
}

// approveAlone implies --approve where one keeper is a quorum. Elsewhere it explains how to collect approvals, if the
// flags give too few.
func approveAlone(c *cli.Context, m record.Mesh) error {
	have := len(c.StringSlice("approval"))
	if c.Bool("approve") {
		have++
	}
	switch {
	case c.IsSet("approval-out") || have >= int(max(m.Quorum, 1)):
		return nil
	case m.Quorum <= 1:
		return c.Set("approve", "true")
	}
	return &term.Refusal{Status: 4,
		Text: fmt.Sprintf("%s%d keepers must approve this change", term.Prefix(term.CommandName(c)), m.Quorum),
		Next: "run it with --approval-out FILE on other keepers, then on this one with --approve --approval FILE"}
}

// membersTimeout is how long the keepers have to sign a tree head that covers a committed membership change.
const membersTimeout = 30 * time.Second

// awaitMembers waits until the client has verified membership change n.
func awaitMembers(ctx context.Context, cl *client.Client, n uint32) error {
	ctx, cancel := context.WithTimeout(ctx, membersTimeout)
	defer cancel()
	for {
		err := cl.RefreshMembers(ctx)
		if cl.Mesh().Value.MemberChanges() >= n {
			return err
		}
		if !delay.Sleep(ctx, localnode.PollInterval) {
			return &term.Refusal{Status: 1, Next: "meshctl mesh keeper list",
				Text: fmt.Sprintf("the change is in the ledger, but this home could not verify it yet: %v",
					cmp.Or(err, errors.New("the keepers have not signed it")))}
		}
	}
}

// joinAddress returns the ADDR#MESHID of a keeper, preferably this home's.
func joinAddress(c *cli.Context, cl *client.Client) string {
	dir, _ := localnode.Home(c) // Without the home's address book, the addresses in the mesh are used.
	list := append(localnode.KnownAddresses(dir, cl.Mesh().Value.Keepers), localnode.AddressView{Addr: "ADDR"})
	own := slices.IndexFunc(list, func(v localnode.AddressView) bool { return isOwnNode(dir, v.Node) })
	return list[max(own, 0)].Addr + "#" + cl.Mesh().Ref().String()
}

func usageOf(c *cli.Context, next, format string, args ...any) error {
	return term.Usage(next, "%s%s", term.Prefix(term.CommandName(c)), fmt.Sprintf(format, args...))
}

// parseMember parses KEY@HOST:PORT.
func parseMember(c *cli.Context, s string) (m record.Member, err error) {
	key, addr, ok := strings.Cut(s, "@")
	if !ok || m.Key.UnmarshalText([]byte(key)) != nil {
		return m, usageOf(c, "meshctl key new --node",
			"%q is not KEY@HOST:PORT; use a 52-character public key followed by an address such as @192.0.2.8:7117", s)
	}
	if m.Addr, err = parseOwnAddress(addr); err != nil {
		return m, usageOf(c, "", "%v", err)
	}
	return m, localnode.CheckPublicKey(c, m.Key)
}

// findMember returns the index of the member with the given name or prefix of its node ID.
func findMember(c *cli.Context, cl *client.Client, list []record.Member, role, name string) (int, error) {
	prefix, err := members.Expand(c.Context, cl, name, members.Node, wire.IDs(list))
	if err != nil {
		return 0, err
	}
	found, next := -1, "meshctl mesh "+role+" list"
	for i, x := range list {
		if prefix == "" || !strings.HasPrefix(x.Key.ID().String(), prefix) {
			continue
		}
		if found >= 0 {
			return 0, usageOf(c, next, "%q matches several %ss", prefix, role)
		}
		found = i
	}
	if found < 0 {
		return 0, &term.Refusal{Status: 5, Next: next,
			Text: fmt.Sprintf("%s%q is not a %s of this mesh", term.Prefix(term.CommandName(c)), prefix, role)}
	}
	return found, nil
}

// checkAddressFree refuses a new member whose address belongs to another node.
func checkAddressFree(c *cli.Context, next record.Membership, x record.Member) error {
	m := record.Mesh{}.WithMembers(next, 0)
	for _, y := range append(m.Gateways, m.Keepers...) {
		if y.Addr == x.Addr && y.Key != x.Key {
			return usageOf(c, "meshctl mesh show", "%s is the address of node %s", x.Addr, y.Key.ID().Short())
		}
	}
	return nil
}

func (t commands) mintCommand() *cli.Command {
	return &cli.Command{Name: "mint", Usage: "Manage the key that issues credits", Subcommands: []*cli.Command{{
		Name: "replace", Usage: "Replace the mint's key, with the approval of a quorum of keepers",
		ArgsUsage: "KEY", Flags: ledgercmd.ApprovalFlags(),
		Description: "meshctl mesh mint replace KEY\nmeshctl mesh mint replace KEY --approve --approval FILE",
		Action: term.WithOperands(1, 1, func(c *cli.Context, args []string) error {
			var key record.PublicKey
			if key.UnmarshalText([]byte(args[0])) != nil {
				return usageOf(c, "meshctl key show", "%q is not a valid public key (52 characters)", args[0])
			}
			if err := localnode.CheckPublicKey(c, key); err != nil {
				return err
			}
			return t.changeMembers(c, nil, func(_ context.Context, _ *client.Client, next *record.Membership) error {
				next.Mint = key
				next.Operators = slices.DeleteFunc(next.Operators, func(k record.PublicKey) bool { return k == key })
				return nil
			})
		}),
	}}}
}
