package cmd

import (
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
)

// moneyCommands lists the commands that have no use in a team, by their parent.
var moneyCommands = map[string]string{
	"account":  "buy payout deposit transfer top-up withdraw confirm stake unstake vest reward",
	"exchange": "show set run withdrawals approve chargeback",
	"ledger":   "balance statement trace challenge resolve",
	"market":   "price reserve reservations cancel",
	"node":     "earnings",
}

// detectTeam lets a command find out whether the home's mesh is a team, whose output leaves out money. The mesh file is
// read on each use, because the command itself may create or join a mesh.
func detectTeam(c *cli.Context) {
	term.SetTeam(c, func() bool {
		home, err := localnode.Home(c)
		if err != nil {
			return false
		}
		m, _, _ := localnode.JoinedMesh(home) // The command itself reports a damaged file.
		return m.Value.Params.Team
	})
}

// guardMoneyCommands makes each of the moneyCommands begin with refuseInTeam.
func guardMoneyCommands(parents []*cli.Command) {
	for _, parent := range parents {
		for name := range strings.FieldsSeq(moneyCommands[parent.Name]) {
			parent.Command(name).Before = refuseInTeam
		}
	}
}

// refuseInTeam fails a command about money if the mesh is a team. It lets the command run if the output is for a
// program, which still expects its fields, or if --dir names a copy of a ledger, which may belong to another mesh.
func refuseInTeam(c *cli.Context) error {
	if !term.ForPeople(c) || c.IsSet("dir") || !term.InTeam(c) {
		return nil
	}
	return term.Usage("meshctl ledger report shows who has used whose devices",
		"%sthis mesh is a team, in which everything is free", term.Prefix(term.CommandName(c)))
}

// requireTeam fails a command that has a meaning only in a team, if the mesh is not one.
func requireTeam(c *cli.Context) error {
	if term.InTeam(c) {
		return nil
	}
	return usageOf(c, "meshctl mesh init --team", "this works only in a team")
}
