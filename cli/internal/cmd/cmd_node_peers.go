package cmd

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

func (t commands) peersCommand() *cli.Command {
	return &cli.Command{
		Name: "peers", Usage: "List the network path to each of this node's peers, with its round trip and the reason",
		Description: "meshctl node peers\nmeshctl node peers -o json",
		Action:      term.NoOperands(t.nodePeers),
	}
}

func (t commands) nodePeers(c *cli.Context) error {
	dir, key, err := localnode.HomeAndKey(c)
	if err != nil {
		return err
	}
	m, base, err := localnode.OwnMesh(dir)
	if err != nil {
		return err
	}
	var peers []wire.Peer
	err = localnode.User{Home: dir, Key: key}.Own(c.Context, m, base,
		func(ctx context.Context, cl *client.Client, id record.NodeID) error {
			for p, err := range cl.Peers(ctx, id) {
				if wire.Is(err, wire.Invalid) {
					return &term.Refusal{
						Status: 1, Text: "the running node is an older release", Next: "restart the node",
					}
				} else if err != nil {
					return err
				}
				peers = append(peers, p)
			}
			return nil
		})
	if err != nil {
		return err
	}
	return term.List(t.Terminal, c, peers, []term.Column[wire.Peer]{
		term.PartyColumn("node", func(p wire.Peer) record.NodeID { return p.Node }),
		{Head: "path", Cell: func(p wire.Peer) string { return p.Path }},
		{Head: "address", Cell: func(p wire.Peer) string { return p.Addr }},
		{Head: "round trip", Cell: func(p wire.Peer) string { return microsText(p.RTT) }},
		{Head: "why", Cell: func(p wire.Peer) string { return p.Why }},
	})
}

// microsText formats microseconds as milliseconds. Zero means that the time is unknown.
func microsText(us uint64) string {
	if us == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f ms", float64(us)/1000)
}
