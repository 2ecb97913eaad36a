package cmd

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/invitation"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
)

func (t commands) memberCommand() *cli.Command {
	return &cli.Command{Name: "member", Usage: "List, limit and remove a team's members", Subcommands: []*cli.Command{
		{
			Name: "list", Usage: "List the members and their nodes", Before: requireTeam,
			Description: "meshctl mesh member list", Action: term.NoOperands(t.memberList),
		},
		{
			Name: "limit", Usage: "Limit the slots that a member holds on the nodes of others", ArgsUsage: "MEMBER SLOTS|none",
			Description: "meshctl mesh member limit eve 2\nmeshctl mesh member limit eve none",
			Action:      term.WithOperands(2, 2, t.memberLimit),
		},
		{
			Name: "remove", Usage: "Remove a member and its nodes for good, and revoke the invitations that it knows",
			ArgsUsage: "MEMBER", Flags: []cli.Flag{reasonFlag("Record `TEXT` as the reason")},
			Description: "meshctl mesh member remove eve --reason 'has left the lab'",
			Action:      term.WithOperands(1, 1, t.memberRemove),
		},
	}}
}

func (t commands) memberLimit(c *cli.Context, args []string) error {
	d, state := record.Directive{Action: record.LimitSlots}, "not limited"
	if args[1] != "none" {
		slots, err := strconv.ParseUint(args[1], 10, 31)
		if err != nil || slots == 0 {
			return usageOf(c, "", "invalid limit %.20q: use a number of slots from 1, or none", args[1])
		}
		d.Slots, state = uint32(slots), limitText(uint32(slots))
	}
	return t.withMember(c, args[0], func(ctx context.Context, cl *client.Client, m members.Member) error {
		v, err := direct(ctx, cl, m, d, state)
		if err != nil {
			return err
		}
		return t.showDirective(c, v)
	})
}

func limitText(slots uint32) string {
	return fmt.Sprintf("limited to %d %s", slots, humanize.Plural(int(slots), "slot"))
}

func (t commands) memberRemove(c *cli.Context, args []string) error {
	reason, err := reasonOf(c)
	if err != nil {
		return err
	}
	return t.withMember(c, args[0], func(ctx context.Context, cl *client.Client, m members.Member) error {
		v, err := direct(ctx, cl, m, record.Directive{Action: record.RemoveMember, Reason: reason}, "removed")
		if err == nil {
			v.Revoked, err = t.closeInvitations(ctx, cl, m)
		}
		if err != nil {
			return err
		}
		return t.showDirective(c, v)
	})
}

// closeInvitations revokes the open invitations that a member has used or created, and returns them.
func (t commands) closeInvitations(
	ctx context.Context, cl *client.Client, m members.Member,
) (revoked []record.NodeID, _ error) {
	known, others, err := invitation.OpenTo(ctx, cl, m)
	if err != nil {
		return nil, err
	}
	for _, id := range known {
		if err := client.Retry(ctx, func() error { return cl.RevokeInvitation(ctx, id) }); err != nil {
			return revoked, fmt.Errorf("invitation %s is still open; revoke it: %w", id.Short(), err)
		}
		revoked = append(revoked, id)
		t.State("revoked", "invitation "+id.Short()+", which the member knows · meshctl mesh invite makes a new one")
	}
	if others > 0 {
		t.State("note", fmt.Sprintf("the member has not used %d other open %s · meshctl mesh invitation list",
			others, humanize.Plural(others, "invitation")))
	}
	return revoked, nil
}

type teamMemberView struct {
	ID       record.NodeID  `json:"id"`
	Name     string         `json:"name,omitempty"`
	Operator bool           `json:"operator"`
	Removed  bool           `json:"removed"`
	Reason   string         `json:"reason,omitempty"`
	Slots    uint32         `json:"slot_limit,omitempty"`
	Joined   term.Stamp     `json:"joined"`
	Nodes    []teamNodeView `json:"nodes"`
}

type teamNodeView struct {
	ID     record.NodeID `json:"id"`
	Name   string        `json:"name,omitempty"`
	State  string        `json:"state"` // online, offline, drained or retired
	Reason string        `json:"reason,omitempty"`
}

func (v teamMemberView) state() string {
	var words []string
	if v.Removed {
		return "removed: " + v.Reason
	}
	if v.Operator {
		words = append(words, "operator")
	}
	if v.Slots > 0 {
		words = append(words, limitText(v.Slots))
	}
	return strings.Join(words, ", ")
}

func (v teamMemberView) nodesText() string {
	var words []string
	for _, n := range v.Nodes {
		words = append(words, n.ID.Short()+" "+n.State)
	}
	return strings.Join(words, ", ")
}

func (t commands) memberList(c *cli.Context) error {
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		rows, err := readTeam(ctx, cl)
		if err != nil {
			return err
		}
		return term.List(t.Terminal, c, rows, []term.Column[teamMemberView]{
			{Head: "id", Cell: func(v teamMemberView) string { return v.ID.Short() }},
			{Head: "name", Cell: func(v teamMemberView) string { return v.Name }},
			{Head: "joined", Cell: func(v teamMemberView) string { return v.Joined.Age() }},
			{Head: "nodes", Cell: teamMemberView.nodesText},
			{Head: "state", Cell: teamMemberView.state},
		})
	})
}

// readTeam returns a team's members, oldest first.
func readTeam(ctx context.Context, cl *client.Client) (rows []teamMemberView, _ error) {
	all, err := members.List(ctx, cl)
	if err != nil {
		return nil, err
	}
	nodes, err := nodesByOwner(ctx, cl, all)
	if err != nil {
		return nil, err
	}
	operators, err := operatorAccounts(ctx, cl)
	for _, m := range all {
		if m.Owner == (record.NodeID{}) {
			rows = append(rows, teamMemberView{
				ID: m.ID, Name: m.Name, Operator: slices.Contains(operators, m.ID), Removed: m.Removed, Reason: m.Reason,
				Slots: m.Slots, Joined: term.Stamp(m.Since), Nodes: append([]teamNodeView{}, nodes[m.ID]...),
			})
		}
	}
	return rows, err
}

func operatorAccounts(ctx context.Context, cl *client.Client) ([]record.NodeID, error) {
	var ids []record.NodeID
	for _, key := range cl.Mesh().Value.Operators() {
		ids = append(ids, key.ID())
	}
	accounts, err := cl.Accounts(ctx, ids...)
	for i, id := range ids {
		ids[i] = accounts[id]
	}
	return ids, err
}

// nodesByOwner returns the nodes that have shared a device. Every home has a node key, even if it only runs jobs.
func nodesByOwner(
	ctx context.Context, cl *client.Client, all []members.Member,
) (map[record.NodeID][]teamNodeView, error) {
	isOnline := map[record.NodeID]bool{}
	for n, err := range cl.Nodes(ctx) {
		if err != nil {
			return nil, err
		}
		isOnline[n.ID] = true
	}
	var ids []record.NodeID
	for _, m := range all {
		ids = append(ids, m.ID)
	}
	hasAttested, err := cl.HaveAttested(ctx, ids...)
	if err != nil {
		return nil, err
	}
	nodes := map[record.NodeID][]teamNodeView{}
	for i, m := range all {
		v := teamNodeView{ID: m.ID, Name: m.Name, State: "offline", Reason: m.Reason}
		switch {
		case !hasAttested[i] && !isOnline[m.ID] && m.Reason == "":
			continue
		case m.Removed:
			v.State = "retired"
		case m.Drained:
			v.State = "drained"
		case isOnline[m.ID]:
			v.State = "online"
		}
		nodes[m.Owner] = append(nodes[m.Owner], v)
	}
	return nodes, nil
}
