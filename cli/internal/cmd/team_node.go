package cmd

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// spellOutMember turns the NODE or NODE@HOST:PORT of a team's node into KEY@HOST:PORT. A bare NODE that is one of
// the holders of the role already becomes its ID. Any other text stays as it is.
func spellOutMember(c *cli.Context, text string, holders func(record.Mesh) []record.Member) (string, error) {
	home, err := localnode.Home(c)
	if err != nil {
		return "", err
	}
	if m, _, err := localnode.JoinedMesh(home); err != nil || !m.Value.Params.Team {
		return text, err
	}
	err = withMembers(c, func(ctx context.Context, cl *client.Client) error {
		name, addr := text, ""
		_, isName, _ := members.Find(ctx, cl, text, members.Node) // A name may have an @ too.
		if at := strings.LastIndexByte(text, '@'); at >= 0 && !isName {
			name, addr = text[:at], text[at+1:]
		}
		nodes := teamNodes(ctx, cl)
		i, err := findMember(c, cl, nodes, "node", name)
		switch {
		case err != nil && addr != "" && new(record.PublicKey).UnmarshalText([]byte(name)) == nil:
			return nil
		case err != nil:
			return &term.Refusal{Status: 5, Next: "start it with meshctl node run, or give KEY@HOST:PORT",
				Text: term.Prefix(term.CommandName(c)) + "no single running node of the team matches " + term.Clean(name)}
		case addr != "":
			text = nodes[i].Key.String() + "@" + addr
		case !slices.Contains(holders(cl.Mesh().Value), nodes[i]):
			text = nodes[i].Key.String() + "@" + nodes[i].Addr
		default:
			text = nodes[i].Key.ID().String()
		}
		return nil
	})
	return text, err
}

// teamNodes returns the keepers, and the nodes that copy the ledger with the address at which they would listen.
func teamNodes(ctx context.Context, cl *client.Client) []record.Member {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second) // A keeper may be down.
	defer cancel()
	nodes := slices.Clone(cl.Mesh().Value.Keepers)
	for _, x := range cl.LedgerCopies(ctx) {
		if len(x.Report.Addrs) > 0 {
			nodes = append(nodes, record.Member{Key: x.Report.Key, Addr: x.Report.Addrs[0]})
		}
	}
	return nodes
}
