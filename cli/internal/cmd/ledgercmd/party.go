package ledgercmd

import (
	"context"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// PartyID parses the ID or the name of an account or a node. It reads the ledger unless the ID is whole.
func (t Commands) PartyID(c *cli.Context, s string) (id record.NodeID, err error) {
	return t.findParty(c, s, members.Account)
}

// NodeID is like PartyID, but a name that an account shares with its node stands for the node.
func (t Commands) NodeID(c *cli.Context, s string) (record.NodeID, error) {
	return t.findParty(c, s, members.Node)
}

func (t Commands) findParty(c *cli.Context, s string, want members.Kind) (id record.NodeID, err error) {
	if id, err = record.ParseNodeID(s); err == nil {
		return id, nil
	}
	if err := ledgerview.CheckID(s); err != nil && !members.IsName(s) {
		return id, term.Usage("meshctl key show", "%s%v", term.Prefix(term.CommandName(c)), err)
	}
	err = t.readLog(c, func(ctx context.Context, src ledgerview.Source) (err error) {
		id, err = ledgerview.FindParty(ctx, src.(ledgerview.Directory), s, want, localnode.OwnIDs(c)...)
		return err
	})
	if err == nil && members.IsName(s) {
		t.Hint("member", term.Named(id.Short(), s))
	}
	return id, err
}

// FindParty is like PartyID and NodeID for a command that has a client already.
func (t Commands) FindParty(
	ctx context.Context, c *cli.Context, cl *client.Client, s string, want members.Kind,
) (record.NodeID, error) {
	if id, err := record.ParseNodeID(s); err == nil {
		return id, nil
	}
	if err := ledgerview.CheckID(s); err != nil && !members.IsName(s) {
		return record.NodeID{}, term.Usage("meshctl key show", "%s%v", term.Prefix(term.CommandName(c)), err)
	}
	return ledgerview.FindParty(ctx, cl, s, want, localnode.OwnIDs(c)...)
}
