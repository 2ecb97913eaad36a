package cmd

import (
	"context"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// This file holds the commands with which a team's operator drains, resumes and retires any member's node.

func (t commands) retireCommand() *cli.Command {
	return &cli.Command{
		Name: "retire", Usage: "Remove a node from a team for good, and free its name (for operators)", ArgsUsage: "NODE",
		Flags:       []cli.Flag{reasonFlag("Record `TEXT` as the reason")},
		Description: "meshctl node retire bob --reason reinstalled",
		Action: term.WithOperands(1, 1, func(c *cli.Context, args []string) error {
			return t.directNode(c, args[0], record.RemoveMember, "retired")
		}),
	}
}

// acceptNodeOperand lets the owner's drain or resume command also take another member's node.
func (t commands) acceptNodeOperand(command *cli.Command, action record.DirectiveAction, state string) {
	own := command.Action
	command.ArgsUsage = "[NODE]"
	command.Usage += "; a team's operator can name any NODE"
	command.Description += "\nmeshctl node " + command.Name + " bob"
	if action == record.DrainNode {
		command.Flags = append(command.Flags, reasonFlag("Tell the owner of NODE this `TEXT`"))
		command.Description += " --reason 'new driver'"
	}
	command.Action = term.WithOperands(0, 1, func(c *cli.Context, args []string) error {
		if len(args) == 1 {
			return t.directNode(c, args[0], action, state)
		}
		if err := term.RefuseFlags(c, "reason", "needs a NODE", "meshctl node drain --help"); err != nil {
			return err
		}
		return own(c)
	})
}

func (t commands) directNode(c *cli.Context, node string, action record.DirectiveAction, state string) (err error) {
	d := record.Directive{Action: action}
	if action != record.ResumeNode {
		if d.Reason, err = reasonOf(c); err != nil {
			return err
		}
	}
	return t.withSubject(c, node, members.Node, func(ctx context.Context, cl *client.Client, m members.Member) error {
		v, err := direct(ctx, cl, m, d, state)
		if err != nil {
			return err
		}
		return t.showDirective(c, v)
	})
}

// directiveOn says what a team's operator has done to the home's node, or returns "". It is best effort.
func directiveOn(ctx context.Context, cl *client.Client, home string) string {
	key, exists := localnode.ExistingKey(localnode.NodeKeyFile(home))
	if !exists || !cl.IsTeam() {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, drawsTimeout)
	defer cancel()
	switch r, err := cl.Restrictions(ctx, key.ID()); {
	case err != nil:
	case r[0].Removed:
		return "an operator has retired this node: " + r[0].Reason
	case r[0].Drained:
		return "an operator has drained this node: " + r[0].Reason
	}
	return ""
}
