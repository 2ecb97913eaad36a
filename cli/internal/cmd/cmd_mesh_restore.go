package cmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/cmd/ledgercmd"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/transport/address"
)

func (t commands) meshRestoreCommand() *cli.Command {
	return &cli.Command{
		Name: "restore", ArgsUsage: "[DIR]", Before: requireTeam,
		Usage: "Continue a team whose keepers are lost on this machine, from the longest copy of its ledger",
		Flags: []cli.Flag{&cli.StringFlag{
			Name: "addr",
			Usage: "Address `HOST[:PORT]` at which others reach this machine (default: its addresses, port " +
				address.Port + ")",
		}, &cli.BoolFlag{
			Name: "force", Usage: "Restore even if machines that may have newer entries do not respond",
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
	if r.Node, err = identity.Open(localnode.NodeKeyFile(r.Home)); err != nil {
		return err
	}
	cl, err := dialMembers(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	base := localnode.NodeBase(r.Home)
	isRunning := localnode.IsLocked(base)
	r.From = filepath.Join(base, node.CopyDir)
	_, isKeeper := cl.Mesh().Value.Keeper(r.Node.ID())
	if isKeeper {
		r.From = filepath.Join(base, "ledger")
	}
	if len(args) > 0 {
		r.From = args[0]
		if _, err := os.Stat(r.From); err != nil {
			return &term.Refusal{Status: 5, Text: "mesh restore: " + err.Error(),
				Next: "pass a backup, or the directory node/copy of a member's home"}
		}
	}
	t.Hint("wait", "asking the team's machines for their copies of the ledger")
	holders := slices.Concat(node.ReadCopyHolders(filepath.Join(base, node.CopyDir)), node.ReadCopyHolders(r.From))
	copies := cl.SurveyCopies(c.Context, holders)
	if err := t.checkLost(c, cl, len(args) > 0); err != nil {
		return err
	}
	if isKeeper && isRunning {
		return &term.Refusal{Status: 1, Text: "mesh restore: this home's keeper is running", Next: "meshctl node stop"}
	}
	r.Mesh = cl.Mesh()
	if len(holders) == 0 {
		t.State("warning", "no other node was asked, because only a node's copy lists them; what is newer than "+
			r.From+" is lost unless this machine has it")
	}
	if err := t.confirmUnasked(c, cl, r.Node.ID(), copies); err != nil {
		return err
	}
	discard, err := t.ledger().TakeLongestCopy(c.Context, cl, &r, copies)
	if err != nil {
		return err
	}
	defer discard()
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

// checkLost returns an error unless the team's ledger is down and the client's key may restore it. Restoring a team
// that works would split it in two.
func (t commands) checkLost(c *cli.Context, cl *client.Client, hasDir bool) error {
	t.Hint("wait", "making sure that the team's ledger is down")
	ctx, cancel := context.WithTimeout(c.Context, keeperPatience)
	defer cancel()
	connecting, stop := context.WithTimeout(ctx, keeperPatience/2)
	defer stop()
	_ = cl.Connect(connecting) // This finds a team that another operator has restored.
	_, errHead := cl.Head(ctx)
	switch {
	case !cl.IsOperator() && !hasDir: // A directory may have an appointment that this home has not heard of.
		return ledgercmd.RefuseNonOperator(cl.Mesh().Value)
	case errHead == nil:
		return &term.Refusal{Status: 1, Text: "mesh restore: the team's ledger is up", Next: "meshctl mesh status"}
	}
	return context.Cause(c.Context)
}

// confirmUnasked names the machines whose copies are unknown, and refuses without --force. The keepers are not among
// them, because running the command says that they are lost.
func (t commands) confirmUnasked(
	c *cli.Context, cl *client.Client, own record.NodeID, all []client.SurveyedCopy,
) error {
	var names []string
	for _, x := range all {
		if _, isKeeper := cl.Mesh().Value.Keeper(x.Node); x.Err != nil && x.Node != own && !isKeeper {
			names = append(names, x.Node.Short())
		}
	}
	if names == nil {
		return nil
	}
	text := "cannot ask these nodes, whose copies of the ledger may have newer entries: " + strings.Join(names, ", ")
	if c.Bool("force") {
		t.State("warning", text)
		return nil
	}
	return &term.Refusal{Status: 1, Text: "mesh restore: " + text,
		Next: "start them; to go on without what only they know, such as the removal of a member, add --force"}
}
