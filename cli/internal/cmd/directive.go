package cmd

import (
	"context"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// noReason is what the ledger records for an operator who leaves out --reason.
const noReason = "no reason given"

func reasonFlag(usage string) cli.Flag { return &cli.StringFlag{Name: "reason", Usage: usage} }

// reasonOf returns the reason that an operator gives, or a default.
func reasonOf(c *cli.Context) (string, error) {
	if !c.IsSet("reason") {
		return noReason, nil
	}
	if err := record.CheckReason(c.String("reason")); err != nil {
		return "", usageOf(c, "", "--reason: %v", err)
	}
	return c.String("reason"), nil
}

// A subjectFunc acts on the member or node that an operator's command names.
type subjectFunc func(context.Context, *client.Client, members.Member) error

func (t commands) withMember(c *cli.Context, name string, use subjectFunc) error {
	return t.withSubject(c, name, members.Account, use)
}

// withSubject finds the member or node that an operator's command names, and calls use with it.
func (t commands) withSubject(c *cli.Context, name string, want members.Kind, use subjectFunc) error {
	if err := requireTeam(c); err != nil {
		return err
	}
	return t.asOperator(c, func(ctx context.Context, cl *client.Client, _ string) error {
		id, err := t.ledger().FindParty(ctx, c, cl, name, want)
		if err != nil {
			return err
		}
		subject, err := findSubject(ctx, cl, id)
		_, isGateway := cl.Mesh().Value.Gateway(id)
		isNode := subject.Owner != record.NodeID{} || isGateway
		switch {
		case err != nil:
			return err
		case want == members.Node && !isNode:
			return usageOf(c, "meshctl mesh member list", "%s is not a node of this team", name)
		case want == members.Account && (isNode || subject.Since == 0):
			return usageOf(c, "meshctl mesh member list", "%s is not a member of this team", name)
		}
		return use(ctx, cl, subject)
	})
}

// findSubject returns what the ledger says about a key's account. Only the ID is set if it says nothing.
func findSubject(ctx context.Context, cl *client.Client, key record.NodeID) (members.Member, error) {
	accounts, err := cl.Accounts(ctx, key)
	if err != nil {
		return members.Member{}, err
	}
	all, err := members.List(ctx, cl)
	for _, m := range all {
		if m.ID == accounts[key] {
			return m, nil
		}
	}
	return members.Member{ID: accounts[key]}, err
}

type directiveView struct {
	Subject record.NodeID `json:"subject"`
	Name    string        `json:"name,omitempty"`
	State   string        `json:"state"`
	Slots   uint32        `json:"slots,omitempty"`
	Reason  string        `json:"reason,omitempty"`
	// Revoked lists the invitations that were revoked because a removed member knows them.
	Revoked []record.NodeID `json:"revoked_invitations,omitempty"`
}

// direct records a directive about a subject, and returns its printed form with the given state. A repeated removal is
// no error, so that an interrupted command can be run again.
func direct(
	ctx context.Context, cl *client.Client, subject members.Member, d record.Directive, state string,
) (directiveView, error) {
	d.Subject = subject.ID
	handover.Report(ctx, "directive", d)
	err := cl.Direct(ctx, d)
	if d.Action == record.RemoveMember && wire.Has(err, wire.AlreadyDone) {
		err, d.Reason = nil, subject.Reason
	}
	return directiveView{Subject: subject.ID, Name: subject.Name, State: state, Slots: d.Slots, Reason: d.Reason}, err
}

func (t commands) showDirective(c *cli.Context, v directiveView) error {
	return term.Show(t.Terminal, c, v, []term.Column[directiveView]{
		{Head: "id", Cell: func(v directiveView) string { return v.Subject.Short() }},
		{Head: "name", Cell: func(v directiveView) string { return v.Name }},
		{Head: "state", Cell: func(v directiveView) string { return v.State }},
		{Head: "reason", Cell: func(v directiveView) string { return v.Reason }},
	})
}
