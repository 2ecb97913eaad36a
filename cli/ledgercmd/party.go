package ledgercmd

import (
	"context"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/ledgerview"
	"idlemesh/cli/localnode"
	"idlemesh/cli/term"
	"idlemesh/ledger/record"
)

// PartyID parses the ID of an account or a node. It reads the ledger only to expand a short ID.
func (t Commands) PartyID(c *cli.Context, s string) (id record.NodeID, err error) {
	if id, err = record.ParseNodeID(s); err == nil {
		return id, nil
	}
	if err := ledgerview.CheckID(s); err != nil {
		return id, term.Usage("meshctl key show", "%s%v", term.Prefix(term.CommandName(c)), err)
	}
	err = t.readLog(c, func(ctx context.Context, src ledgerview.Source) (err error) {
		id, err = ledgerview.FindParty(ctx, src.(ledgerview.Directory), s, localnode.OwnIDs(c)...)
		return err
	})
	return id, err
}
