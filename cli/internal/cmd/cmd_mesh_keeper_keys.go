package cmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/cmd/ledgercmd"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// keeperKeyFlags returns the flags of the commands that can change the keepers' keys.
func keeperKeyFlags() []cli.Flag {
	return append(ledgercmd.ApprovalFlags(), &cli.UintFlag{Name: "quorum", DefaultText: "a majority",
		Usage: "Require `N` keepers to sign each tree head after the change"})
}

// changeKeeperKeys removes the keeper named by old and adds the KEY@HOST:PORT in added, in one ledger entry. Either
// may be nil. The Raft leader then updates its group by itself.
func (t commands) changeKeeperKeys(c *cli.Context, old, added *string) (err error) {
	var x record.Member
	var key *record.PublicKey
	if added != nil {
		if x, err = parseMember(c, *added); err != nil {
			return err
		}
		key = &x.Key
	}
	return t.changeMembers(c, key, func(ctx context.Context, cl *client.Client, next *record.Membership) error {
		m := cl.Mesh().Value
		if old != nil {
			i, err := findMember(c, cl, m.Keepers, "keeper", *old)
			if err != nil {
				return err
			}
			next.Keepers = slices.Delete(next.Keepers, i, i+1)
		}
		if added != nil && !slices.Contains(next.Keepers, x) {
			next.Keepers = append(next.Keepers, x)
			if err := checkAddressFree(c, *next, x); err != nil {
				return err
			}
		}
		next.Quorum = nextQuorum(m, len(next.Keepers))
		if c.IsSet("quorum") {
			next.Quorum = uint8(min(c.Uint("quorum"), 255))
		}
		if err := next.Check(m); err != nil {
			return usageOf(c, "meshctl mesh keeper list", "%v", err)
		}
		if err := checkQuorumRemains(ctx, c, cl, *next); err != nil {
			return err
		}
		if len(next.Keepers) == 2 && next.Quorum == 1 {
			t.State("warning", "add a third keeper once the second is up and votes; "+
				"until then the ledger needs both, and either key can sign alone")
		}
		return nil
	})
}

// nextQuorum returns the default quorum for n keepers. It is the minimum, unless the mesh has chosen a larger quorum.
func nextQuorum(m record.Mesh, n int) uint8 {
	if int(m.Quorum) <= len(m.Keepers)/2+1 {
		return uint8(m.MinQuorum(n))
	}
	return uint8(min(max(int(m.Quorum), n/2+1), n))
}

// checkQuorumRemains refuses a change unless voters that are up form the new quorum. A new keeper cannot count,
// because it starts only after it has verified a tree head that the new quorum signed.
func checkQuorumRemains(ctx context.Context, c *cli.Context, cl *client.Client, next record.Membership) error {
	switch m := cl.Mesh().Value; {
	case len(m.Keepers) == 1 && !slices.Contains(next.Keepers, m.Keepers[0]):
		return usageOf(c, "meshctl mesh keeper add KEY@HOST:PORT",
			"the only keeper must stay until another has its ledger")
	case len(next.Keepers) < 2 && m.Quorum > 1: // A mesh that has not reached three keepers may go back to one.
		return usageOf(c, "meshctl mesh keeper replace OLD KEY@HOST:PORT", "at least two keepers must remain")
	}
	all, err := keepers(ctx, cl)
	if err != nil {
		return err
	}
	up := 0
	for _, k := range all {
		if _, stays := (record.Mesh{Keepers: next.Keepers}).Keeper(k.ID); stays && k.Up && k.Votes {
			up++
		}
	}
	if up < int(next.Quorum) {
		return &term.Refusal{Status: 1,
			Text: fmt.Sprintf("%sthe new quorum is %d, but only %d of the remaining keepers are up and voting",
				term.Prefix(term.CommandName(c)), next.Quorum, up),
			Next: "start the other keepers, or replace a lost one: meshctl mesh keeper replace OLD KEY@HOST:PORT"}
	}
	return nil
}
