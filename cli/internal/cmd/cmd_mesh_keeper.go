package cmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/transport/address"
	"idlemesh/mesh/wire"
)

// maxKeepers limits the number of ledger replicas, because larger Raft groups commit more slowly.
const maxKeepers = 5

// keepersOf returns the keepers (ledger replicas) of a new mesh: this node and the nodes named by --keeper flags.
func keepersOf(c *cli.Context, me record.Member) ([]record.Member, error) {
	all := []record.Member{me}
	for _, s := range c.StringSlice("keeper") {
		var m record.Member
		key, addr, ok := strings.Cut(s, "@")
		addr, err := address.Parse(addr)
		if !ok || err != nil || m.Key.UnmarshalText([]byte(key)) != nil {
			return nil, term.Usage("meshctl key new --node",
				"mesh init: --keeper: %q is not KEY@HOST:PORT; use a 52-character public key followed by an address "+
					"such as @192.0.2.8:7117", s)
		}
		if err := localnode.CheckPublicKey(c, m.Key); err != nil {
			return nil, err
		}
		m.Addr = addr
		for _, x := range all {
			if x.Key == m.Key {
				return nil, term.Usage("",
					"mesh init: --keeper: %s is listed twice; this node is always a keeper and need not be listed",
					m.Key.ID().Short())
			}
			if x.Addr == addr {
				return nil, term.Usage("", "mesh init: --keeper: %s is the address of two keepers", addr)
			}
		}
		all = append(all, m)
	}
	if n := c.Uint("quorum"); c.IsSet("quorum") && (n > uint(len(all)) || n < uint(len(all))/2+1) {
		return nil, term.Usage("", "mesh init: --quorum: %d of %d keepers is not a valid majority", n, len(all))
	}
	if len(all) == 1 || len(all)%2 == 1 && len(all) <= maxKeepers {
		return all, nil
	}
	return nil, term.Usage("", "mesh init: %d keepers: use 1, 3 or 5; an even number adds no fault tolerance", len(all))
}

func (t commands) keeperCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name: "list", Usage: "List the keepers with their role and ledger size",
			Description: "meshctl mesh keeper list\nmeshctl mesh keeper list -o json",
			Action:      term.NoOperands(t.keeperList),
		},
		{
			Name: "add", ArgsUsage: "NODE[@HOST:PORT] | KEY@HOST:PORT", Flags: keeperKeyFlags(),
			Usage: "Make a team's node or a new key a keeper, or return a keeper to the Raft group (run this on a keeper)",
			Description: "meshctl mesh keeper add bob\n" +
				"meshctl mesh keeper add KEY@192.0.2.8:7117 --approve --approval FILE",
			Action: term.WithOperands(1, 1, func(c *cli.Context, args []string) error {
				added, err := spellOutMember(c, args[0], func(m record.Mesh) []record.Member { return m.Keepers })
				if err != nil {
					return err
				}
				if strings.Contains(added, "@") {
					return t.changeKeeperKeys(c, nil, &added)
				}
				return t.changeKeepers(c, args, func(ids []record.NodeID) []memberChange {
					return []memberChange{{ids[0], false}}
				})
			}),
		},
		{
			Name: "remove", Usage: "Remove a keeper from the Raft group (run this on a keeper)", ArgsUsage: "NODE",
			Flags: append(keeperKeyFlags(), &cli.BoolFlag{Name: "revoke",
				Usage: "Also remove its key from the mesh, by quorum, so that it can no longer sign or approve"}),
			Description: "meshctl mesh keeper remove NODE\n" +
				"meshctl mesh keeper remove NODE --revoke --approve --approval FILE",
			Action: term.WithOperands(1, 1, func(c *cli.Context, args []string) error {
				if c.Bool("revoke") {
					return t.changeKeeperKeys(c, &args[0], nil)
				}
				return t.changeKeepers(c, args, func(ids []record.NodeID) []memberChange {
					return []memberChange{{ids[0], true}}
				})
			}),
		},
		{
			Name: "replace", ArgsUsage: "OLD KEY@HOST:PORT | OLD NODE", Flags: keeperKeyFlags(),
			Usage: "Replace a keeper's key by quorum, or swap two of the mesh's keepers in the Raft group",
			Description: "meshctl mesh keeper replace OLD KEY@192.0.2.8:7117 --approve --approval FILE\n" +
				"meshctl mesh keeper replace OLD NODE",
			Action: term.WithOperands(2, 2, func(c *cli.Context, args []string) error {
				if strings.Contains(args[1], "@") {
					return t.changeKeeperKeys(c, &args[0], &args[1])
				}
				return t.changeKeepers(c, args, func(ids []record.NodeID) []memberChange {
					return []memberChange{{ids[1], false}, {ids[0], true}}
				})
			}),
		},
	}
}

// keeperView is the printed form of a keeper (ledger replica).
type keeperView struct {
	wire.KeeperInfo
	Addr string `json:"addr,omitempty"`
}

// role describes the keeper's part in the Raft group. Scripts wait for these words, so they must not change.
func (v keeperView) role() string {
	switch {
	case v.Leads:
		return "leads"
	case v.Votes:
		return "votes"
	case v.Member:
		return "catches up"
	}
	return "no member"
}

func (t commands) keeperList(c *cli.Context) error {
	dir, key, err := localnode.HomeAndKey(c)
	if err != nil {
		return err
	}
	return t.withKeepers(c, localnode.User{Home: dir, Key: key}, func(ctx context.Context, cl *client.Client) error {
		if err := cl.RefreshMembers(ctx); err != nil {
			return err
		}
		all, err := keepers(ctx, cl)
		if err != nil {
			return err
		}
		return term.List(t.Terminal, c, all, []term.Column[keeperView]{
			{Head: "node", Cell: func(v keeperView) string { return v.ID.String() }},
			{Head: "role", Cell: keeperView.role},
			{Head: "up", Cell: func(v keeperView) string { return term.YesNo(v.Up) }},
			{Head: "entries", Cell: func(v keeperView) string { return fmt.Sprint(v.Size) }},
			{Head: "clock offset", Cell: func(v keeperView) string { return v.Ahead.Duration().String() }},
			{Head: "addr", Cell: func(v keeperView) string { return v.Addr }},
		})
	})
}

func keepers(ctx context.Context, cl *client.Client) (all []keeperView, err error) {
	for k, err := range cl.Keepers(ctx) {
		if err != nil {
			return nil, err
		}
		m, _ := cl.Mesh().Value.Keeper(k.ID)
		all = append(all, keeperView{k, m.Addr})
	}
	return all, nil
}

// withKeepers calls use with a client that can reach the mesh's keepers (ledger replicas), even while the gateways
// are down.
func (t commands) withKeepers(c *cli.Context, u localnode.User, use localnode.UseFunc) error {
	m, ok, err := localnode.JoinedMesh(u.Home)
	if ok && !m.Value.Replicated() { // The mesh may have grown since this home last asked.
		refreshMembers(c.Context, u.Home)
		m, ok, err = localnode.JoinedMesh(u.Home)
	}
	switch {
	case err != nil:
		return err
	case !ok || !m.Value.Replicated():
		return term.Usage("meshctl mesh keeper add KEY@HOST:PORT",
			"mesh keeper: this mesh has a single keeper, so its ledger is not replicated")
	}
	cl, err := client.Dial(c.Context, u.Key, m, u.ClientConfig())
	if err != nil {
		return err
	}
	return errors.Join(use(c.Context, cl), cl.Close())
}

// A memberChange adds a keeper (ledger replica) to the Raft group or removes one.
type memberChange struct {
	id     record.NodeID
	remove bool
}

// changeKeepers changes the membership of the ledger's Raft group. The requests are signed with this node's key, so
// this node must be a keeper (ledger replica).
func (t commands) changeKeepers(c *cli.Context, args []string, plan func([]record.NodeID) []memberChange) error {
	for _, f := range keeperKeyFlags() {
		if name := f.Names()[0]; c.IsSet(name) {
			return usageOf(c, "", "--%s applies only to a change of keys: give KEY@HOST:PORT or --revoke", name)
		}
	}
	var ids []record.NodeID
	for _, s := range args {
		id, err := t.ledger().NodeID(c, s)
		if err != nil {
			return err
		}
		ids = append(ids, id)
	}
	dir, key, err := localnode.HomeAndKey(c)
	if err != nil {
		return err
	}
	by, err := identity.Open(localnode.NodeKeyFile(dir))
	if err != nil {
		return err
	}
	return t.withKeepers(c, localnode.User{Home: dir, Key: key}, func(ctx context.Context, cl *client.Client) error {
		for _, s := range plan(ids) {
			if err := cl.SeatKeeper(ctx, by, s.id, s.remove); err != nil {
				return err
			}
			if err := t.waitForChange(ctx, cl, s); err != nil {
				return err
			}
		}
		return nil
	})
}

// waitForChange waits until a membership change has taken effect.
func (t commands) waitForChange(ctx context.Context, cl *client.Client, s memberChange) error {
	announced := false
	for {
		all, err := keepers(ctx, cl)
		if err != nil && !wire.Is(err, wire.Unavailable) {
			return err
		}
		for _, k := range all {
			switch {
			case k.ID != s.id:
			case s.remove && !k.Member:
				fmt.Fprintf(t.Err, "%s is no longer a member\n", s.id.Short())
				return nil
			case !s.remove && k.Votes:
				fmt.Fprintf(t.Err, "%s has caught up and is now a voter\n", s.id.Short())
				return nil
			case !announced:
				announced = true
				fmt.Fprintf(t.Err, "waiting for %s\n", s.id.Short())
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(localnode.PollInterval):
		}
	}
}
