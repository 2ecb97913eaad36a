package cmd

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/cmd/ledgercmd"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/transport/address"
)

func (t commands) meshRestoreCommand() *cli.Command {
	return &cli.Command{
		Name: "restore", ArgsUsage: "[DIR]", Before: requireTeam,
		Usage: "Continue a team whose keepers are lost on this machine, from its node's copy of the ledger or from DIR",
		Flags: []cli.Flag{&cli.StringFlag{
			Name: "addr",
			Usage: "Address `HOST[:PORT]` at which others reach this machine (default: its addresses, port " +
				address.Port + ")",
		}},
		Description: "meshctl mesh restore\nmeshctl mesh restore /mnt/backup/ledger-1 --addr gpu.example.org",
		Action:      term.WithOperands(0, 1, t.meshRestore),
	}
}

type restoredView struct {
	Entries uint64    `json:"entries"`
	Until   time.Time `json:"until"` // the time of the last entry
	Join    string    `json:"join"`
}

func (t commands) meshRestore(c *cli.Context, args []string) error {
	addrs, err := firstAddresses(c)
	if err != nil {
		return err
	}
	r := ledgercmd.Restoration{Addr: addrs[0]}
	if r.Home, r.Key, err = localnode.HomeAndKey(c); err != nil {
		return err
	}
	if r.Mesh, err = t.lostMesh(c); err != nil {
		return err
	}
	if r.Node, err = identity.Open(localnode.NodeKeyFile(r.Home)); err != nil {
		return err
	}
	base := localnode.NodeBase(r.Home)
	isRunning := localnode.IsLocked(base)
	r.From = filepath.Join(base, node.CopyDir)
	if _, isKeeper := r.Mesh.Value.Keeper(r.Node.ID()); isKeeper {
		if isRunning {
			return &term.Refusal{Status: 1, Text: "mesh restore: this home's keeper is running", Next: "meshctl node stop"}
		}
		r.From = filepath.Join(base, "ledger")
	}
	if len(args) > 0 {
		r.From = args[0]
	}
	if err := localnode.AddressBook(r.Home).Tell(r.Node.ID(), addrs); err != nil {
		return err
	}
	v := restoredView{Join: r.Addr + "#" + r.Mesh.Ref().String()}
	if v.Entries, v.Until, err = t.ledger().RestoreTeam(c.Context, r); err != nil {
		return err
	}
	if isRunning {
		t.State("node", "it restarts as the team's gateway and keeper; if you gave it --provider, restart it without")
	} else {
		t.State("next", "meshctl node run")
	}
	t.State("members", "those who do not find this machine run: meshctl mesh join "+term.ShellWord(v.Join))
	return term.Show(t.Terminal, c, v, []term.Column[restoredView]{
		{Head: "entries", Cell: func(v restoredView) string { return fmt.Sprint(v.Entries) }},
		{Head: "until", Cell: func(v restoredView) string { return v.Until.Local().Format(time.DateTime) }},
	})
}

// keeperPatience is how long a team's keepers have to show that they are not lost.
const keeperPatience = 8 * time.Second

// lostMesh returns the home's team, if its ledger is down and the home's key may restore it. Restoring a team that
// works would split it in two.
func (t commands) lostMesh(c *cli.Context) (m localnode.SignedMesh, _ error) {
	cl, err := dialMembers(c)
	if err != nil {
		return m, err
	}
	defer cl.Close()
	t.Hint("wait", "making sure that the team's ledger is down")
	ctx, cancel := context.WithTimeout(c.Context, keeperPatience)
	defer cancel()
	connecting, stop := context.WithTimeout(ctx, keeperPatience/2)
	defer stop()
	_ = cl.Connect(connecting) // This finds a team that another operator has restored.
	_, errHead := cl.Head(ctx)
	m = cl.Mesh()
	switch {
	case !cl.IsOperator():
		return m, &term.Refusal{Status: 4, Text: "mesh restore: only an operator of " + m.Value.Name + " can do this",
			Next: "give an operator the directory node/copy of your home"}
	case errHead == nil:
		return m, &term.Refusal{Status: 1, Text: "mesh restore: the team's ledger is up", Next: "meshctl mesh status"}
	}
	return m, context.Cause(c.Context)
}
