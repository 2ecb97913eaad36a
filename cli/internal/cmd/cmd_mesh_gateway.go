package cmd

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/cmd/ledgercmd"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

func (t commands) gatewayCommand() *cli.Command {
	return &cli.Command{Name: "gateway", Usage: "Manage the gateways that admit jobs", Subcommands: []*cli.Command{
		{
			Name: "list", Usage: "List the gateways with their region and address",
			Description: "meshctl mesh gateway list\nmeshctl mesh gateway list -o json",
			Action:      term.NoOperands(t.gatewayList),
		},
		{
			Name: "add", ArgsUsage: "NODE[@HOST:PORT] | KEY@HOST:PORT",
			Usage: "Add a gateway, or change its address or region, with the approval of a quorum of keepers",
			Flags: append(ledgercmd.ApprovalFlags(),
				&cli.StringFlag{Name: "region", Usage: "`REGION` of the gateway, such as eu-de"}),
			Description: "meshctl mesh gateway add KEY@192.0.2.8:7117 --region eu\n" +
				"meshctl mesh gateway add KEY@192.0.2.8:7117 --approval-out approval\n" +
				"meshctl mesh gateway add KEY@192.0.2.8:7117 --approve --approval approval",
			Action: term.WithOperands(1, 1, t.gatewayAdd),
		},
		{
			Name: "remove", ArgsUsage: "NODE", Flags: ledgercmd.ApprovalFlags(),
			Usage:       "Remove a gateway, with the approval of a quorum of keepers; standbys take over its jobs",
			Description: "meshctl mesh gateway remove NODE",
			Action:      term.WithOperands(1, 1, t.gatewayRemove),
		},
	}}
}

func (t commands) gatewayAdd(c *cli.Context, args []string) error {
	added, err := spellOutMember(c, args[0], func(record.Mesh) []record.Member { return nil })
	if err != nil {
		return err
	}
	x, err := parseMember(c, added)
	if err != nil {
		return err
	}
	return t.changeMembers(c, &x.Key, func(_ context.Context, _ *client.Client, next *record.Membership) error {
		i := slices.IndexFunc(next.Gateways, func(g record.Gateway) bool { return g.Key == x.Key })
		if i < 0 {
			i, next.Gateways = len(next.Gateways), append(next.Gateways, record.Gateway{Key: x.Key})
		}
		next.Gateways[i].Addr = x.Addr
		if c.IsSet("region") {
			next.Gateways[i].Region = c.String("region")
		}
		return checkAddressFree(c, *next, x)
	})
}

func (t commands) gatewayRemove(c *cli.Context, args []string) error {
	return t.changeMembers(c, nil, func(_ context.Context, cl *client.Client, next *record.Membership) error {
		i, err := findMember(c, cl, cl.Mesh().Value.Gateways, "gateway", args[0])
		if err == nil {
			next.Gateways = slices.Delete(next.Gateways, i, i+1)
		}
		return err
	})
}

// A gatewayView is the printed form of a gateway.
type gatewayView struct {
	memberView
	Up bool `json:"up"` // the node responds and runs the gateway role
}

// gatewayPatience is how long a gateway has to respond before it is listed as down.
const gatewayPatience = 2 * time.Second

func (t commands) gatewayList(c *cli.Context) error {
	return withMembers(c, func(ctx context.Context, cl *client.Client) error {
		ctx, cancel := context.WithTimeout(ctx, gatewayPatience)
		defer cancel()
		members := viewMesh(cl.Mesh()).Gateways
		rows := make([]gatewayView, len(members))
		var wg sync.WaitGroup
		for i, g := range members {
			wg.Go(func() {
				s, err := cl.Status(ctx, g.Node)
				rows[i] = gatewayView{g, err == nil && slices.Contains(s.Roles, "gateway")}
			})
		}
		wg.Wait()
		return term.List(t.Terminal, c, rows, []term.Column[gatewayView]{
			{Head: "node", Cell: func(v gatewayView) string { return v.Node.String() }},
			{Head: "region", Cell: func(v gatewayView) string { return cmp.Or(v.Region, "-") }},
			{Head: "up", Cell: func(v gatewayView) string { return term.YesNo(v.Up) }},
			{Head: "addr", Cell: func(v gatewayView) string { return v.Addr }},
		})
	})
}
