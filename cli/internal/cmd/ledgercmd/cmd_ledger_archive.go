package ledgercmd

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

func (t Commands) archiveCommand() *cli.Command {
	return &cli.Command{
		Name: "archive", Usage: "Move this keeper's old entries to a directory, from which it still serves them",
		ArgsUsage: "DIR",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "until", Value: "30d", Usage: "Move the entries before `TIME`, or older than a duration"},
		},
		Description: "meshctl ledger archive /mnt/archive/ledger\nmeshctl ledger archive /mnt/archive/ledger --until 7d",
		Action:      term.WithOperands(1, 1, t.ledgerArchive),
	}
}

type archiveView struct {
	Dir     string `json:"dir"`
	Entries uint64 `json:"entries"`
}

func (t Commands) ledgerArchive(c *cli.Context, args []string) error {
	until, err := ledgerview.ParseTimeOrAge(c.String("until"))
	if err != nil {
		return term.Usage("", "ledger archive: --until: %v", err)
	}
	var v archiveView
	if v.Dir, err = filepath.Abs(args[0]); err != nil {
		return err
	}
	handover.Report(c.Context, "archive", v.Dir, until)
	scr := term.NewScreen(t.Terminal)
	progress := func(done, total uint64) { scr.At("archive", done, total, fmt.Sprintf("%d of %d entries", done, total)) }
	err = onOwnLedger(c, func(ctx context.Context, cl *client.Client, id record.NodeID) error {
		for rep, err := range cl.Archive(ctx, id, wire.ArchiveRequest{Dir: v.Dir, Before: until}) {
			if err != nil {
				return err
			}
			v.Entries = rep.Done
			if rep.Total > 0 {
				progress(rep.Done, rep.Total)
			}
		}
		return nil
	}, func(l *ledger.Ledger) (err error) {
		v.Entries, err = l.Archive(c.Context, v.Dir, until, progress)
		return err
	})
	scr.Close()
	if err != nil {
		return err
	}
	if v.Entries == 0 {
		t.Hint("note", "entries move in bundles of 256, the newest 256 stay, and no whole bundle is old enough")
	}
	return term.Show(t.Terminal, c, v, []term.Column[archiveView]{
		{Head: "dir", Cell: func(v archiveView) string { return v.Dir }},
		{Head: "entries", Cell: func(v archiveView) string { return fmt.Sprint(v.Entries) }},
	})
}
