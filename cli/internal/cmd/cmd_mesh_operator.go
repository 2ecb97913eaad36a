package cmd

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

func (t commands) operatorCommand() *cli.Command {
	return &cli.Command{Name: "operator", Usage: "Appoint and dismiss a team's operators", Subcommands: []*cli.Command{
		{
			Name: "add", Usage: "Make a member an operator", ArgsUsage: "MEMBER", Before: requireTeam,
			Description: "meshctl mesh operator add ann", Action: term.WithOperands(1, 1, t.operatorAdd),
		},
		{
			Name: "remove", Usage: "Dismiss an operator, who stays a member", ArgsUsage: "MEMBER", Before: requireTeam,
			Description: "meshctl mesh operator remove ann", Action: term.WithOperands(1, 1, t.operatorRemove),
		},
		{
			Name: "list", Usage: "List the operators", Description: "meshctl mesh operator list",
			Action: term.NoOperands(func(c *cli.Context) error {
				return withMembers(c, func(ctx context.Context, cl *client.Client) error {
					return t.listOperators(ctx, c, cl)
				})
			}),
		},
	}}
}

func (t commands) operatorAdd(c *cli.Context, args []string) error {
	return t.changeOperators(c, args[0], func(m record.Mesh, key record.PublicKey) ([]record.PublicKey, error) {
		if m.IsOperator(key.ID()) {
			return m.Operators()[1:], nil
		}
		return append(m.Operators()[1:], key), nil
	})
}

func (t commands) operatorRemove(c *cli.Context, args []string) error {
	return t.changeOperators(c, args[0], func(m record.Mesh, key record.PublicKey) ([]record.PublicKey, error) {
		switch {
		case key == m.Mint:
			return nil, usageOf(c, "to hand the team over, run on a keeper: meshctl mesh mint replace KEY",
				"%s is the first operator, who cannot be dismissed", args[0])
		case !m.IsOperator(key.ID()):
			return nil, &term.Refusal{Status: 5, Text: args[0] + " is not an operator", Next: "meshctl mesh operator list"}
		}
		return slices.DeleteFunc(m.Operators()[1:], func(k record.PublicKey) bool { return k == key }), nil
	})
}

// changeOperators finds a member's key, appoints the operators that edit returns for it, and lists the result.
func (t commands) changeOperators(
	c *cli.Context, member string, edit func(record.Mesh, record.PublicKey) ([]record.PublicKey, error),
) error {
	return t.asOperator(c, func(ctx context.Context, cl *client.Client, _ string) error {
		id, err := t.ledger().FindParty(ctx, c, cl, member, members.Account)
		if err != nil {
			return err
		}
		key, err := memberKey(ctx, cl, id)
		if err != nil {
			return err
		}
		m := cl.Mesh().Value
		next, err := edit(m, key)
		if err != nil {
			return err
		}
		if slices.Equal(next, m.Operators()[1:]) {
			return t.listOperators(ctx, c, cl)
		}
		change, err := cl.SetOperators(ctx, next)
		if err == nil {
			err = awaitMembers(ctx, cl, change)
		}
		if err != nil {
			return err
		}
		return t.listOperators(ctx, c, cl)
	})
}

// memberKey returns the key with which a member is an operator, or else the one with which it would become one. The
// ledger has a public key only where it has signed, so the latest entry of the member's active key supplies it.
func memberKey(ctx context.Context, cl *client.Client, member record.NodeID) (none record.PublicKey, _ error) {
	operators := cl.Mesh().Value.Operators()
	ids := []record.NodeID{member}
	for _, key := range operators {
		ids = append(ids, key.ID())
	}
	accounts, err := cl.Accounts(ctx, ids...)
	if err != nil {
		return none, err
	}
	for _, key := range operators {
		if accounts[key.ID()] == accounts[member] {
			return key, nil
		}
	}
	active, err := cl.ActiveKey(ctx, accounts[member])
	if err != nil {
		return none, err
	}
	for e, err := range cl.Entries(ctx, wire.QueryRequest{Author: active, Reverse: true, Limit: 1}) {
		if err != nil || e.By() == active {
			return e.Key, err
		}
	}
	return none, &term.Refusal{Status: 5, Text: "the ledger has no entry by the key of " + member.Short(),
		Next: "have that member run: meshctl account name NAME"}
}

type operatorView struct {
	ID    record.NodeID    `json:"id"`
	Name  string           `json:"name,omitempty"`
	Key   record.PublicKey `json:"key"`
	First bool             `json:"first"` // the mint, who cannot be dismissed
}

func (t commands) listOperators(ctx context.Context, c *cli.Context, cl *client.Client) error {
	var rows []operatorView
	for i, key := range cl.Mesh().Value.Operators() {
		name := localnode.Names(ctx, cl, key.ID())[key.ID()]
		rows = append(rows, operatorView{ID: key.ID(), Name: name, Key: key, First: i == 0})
	}
	return term.List(t.Terminal, c, rows, []term.Column[operatorView]{
		{Head: "id", Cell: func(v operatorView) string { return v.ID.Short() }},
		{Head: "name", Cell: func(v operatorView) string { return v.Name }},
		{Head: "role", Cell: func(v operatorView) string {
			if v.First {
				return "first operator"
			}
			return "operator"
		}},
	})
}
