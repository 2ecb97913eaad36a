package ledgercmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger"
	"idlemesh/ledger/quorum"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

func (t Commands) backupCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name: "backup", Usage: "Copy this keeper's ledger to a directory, even while the keeper runs",
			ArgsUsage:   "DIR",
			Description: "meshctl ledger backup /mnt/backup/ledger-1\nmeshctl ledger verify --dir /mnt/backup/ledger-1",
			Action:      term.WithOperands(1, 1, t.ledgerBackup),
		},
		{
			Name: "restore", Usage: "Restore this keeper's ledger from a backup; the keeper must be stopped",
			ArgsUsage: "DIR",
			Flags: []cli.Flag{
				&cli.BoolFlag{
					Name:  "replace",
					Usage: "Move the existing ledger aside; entries that are not in the backup are lost",
				},
			},
			Description: "meshctl ledger restore /mnt/backup/ledger-1\n" +
				"meshctl ledger restore /mnt/backup/ledger-1 --replace",
			Action: term.WithOperands(1, 1, t.ledgerRestore),
		},
		t.recoverCommand(),
		t.archiveCommand(),
	}
}

type backupView struct {
	Dir  string   `json:"dir"`
	Head headView `json:"head"`
}

var backupColumns = []term.Column[backupView]{
	{Head: "dir", Cell: func(v backupView) string { return v.Dir }},
	{Head: "tree head", Cell: func(v backupView) string { return fmt.Sprintf("%d %s", v.Head.Size, v.Head.Root) }},
}

func (t Commands) ledgerBackup(c *cli.Context, args []string) error {
	dir, err := filepath.Abs(args[0])
	if err != nil {
		return err
	}
	var head headView
	check := "meshctl ledger verify --dir " + term.ShellWord(args[0])
	err = onOwnLedger(c, func(ctx context.Context, cl *client.Client, id record.NodeID) error {
		rep, err := cl.Backup(ctx, id, dir)
		head = headView{rep.Size, rep.Root}
		return err
	}, func(l *ledger.Ledger) error {
		check += " --unsigned" // A stopped keeper cannot ask a quorum.
		signed := l.Head()
		head = headView{signed.Size, signed.Root}
		return l.Backup(dir, signed)
	})
	if errors.Is(err, fs.ErrExist) {
		return term.Usage("", "ledger backup: %s already exists; choose a new directory", args[0])
	}
	if err != nil {
		return err
	}
	t.Hint("check", check)
	return term.Show(t.Terminal, c, backupView{args[0], head}, backupColumns)
}

// onOwnLedger calls running with a client of this home's keeper if its node runs, and otherwise calls stopped with its
// ledger.
func onOwnLedger(
	c *cli.Context, running func(context.Context, *client.Client, record.NodeID) error, stopped func(*ledger.Ledger) error,
) error {
	home, err := localnode.Home(c)
	if err != nil {
		return err
	}
	m, base, err := localnode.OwnMesh(home)
	if err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(base, "ledger")); err != nil {
		return term.Usage("meshctl ledger mirror DIR",
			"%sthis node is not a keeper; use ledger mirror to copy the mesh's ledger",
			term.Prefix(term.CommandName(c)))
	}
	lock, err := localnode.TakeNodeLock(base)
	if errors.Is(err, localnode.ErrTaken) {
		key, err := identity.Open(localnode.KeyFile(home))
		if err != nil {
			return err
		}
		return localnode.User{Home: home, Key: key, Patience: 24 * time.Hour}.Own(c.Context, m, base, running)
	}
	if err != nil {
		return err
	}
	defer lock.Release()
	key, err := identity.Open(localnode.NodeKeyFile(home))
	if err != nil {
		return err
	}
	l, err := ledger.Open(filepath.Join(base, "ledger"), m, key, ledger.Config{Log: slog.New(slog.DiscardHandler)})
	if err == nil {
		err = errors.Join(stopped(l), l.Close())
	}
	return withOwnership(err, home, base)
}

func (t Commands) ledgerRestore(c *cli.Context, args []string) error {
	return withStoppedNode(c, "ledger restore", func(home, base string, m localnode.SignedMesh) error {
		return t.restore(c, args[0], home, base, m)
	})
}

func (t Commands) restore(c *cli.Context, from, home, base string, m localnode.SignedMesh) error {
	head, chain, err := verifyBackup(c.Context, t, from, m)
	if err != nil {
		return err
	}
	to := filepath.Join(base, "ledger")
	_, errAbsent := os.Stat(to)
	if errAbsent == nil && !c.Bool("replace") {
		return term.Usage("meshctl ledger restore "+term.ShellWord(from)+" --replace",
			"ledger restore: %s already exists %s; the backup has %d entries", to, sizeOf(to, m), head.Size)
	}
	// The raft log belongs to the old ledger, and would skip the batches between the backup and its own snapshot.
	retire := func() error { return quorum.Retire(nil, filepath.Join(base, "quorum"), time.Now()) }
	if err := ledger.Restore(nil, from, to, time.Now(), retire); err != nil {
		return fmt.Errorf("ledger restore: %w", err)
	}
	t.warnOfWitnesses(m)
	if err := storeMembers(home, m, chain); err != nil {
		return fmt.Errorf("ledger restore: the ledger is restored, but not the members: %w; "+
			"copy the latest mesh.members into this home", err)
	}
	return term.Show(t.Terminal, c, backupView{to, headView{head.Size, head.Root}}, backupColumns)
}

// warnOfWitnesses says how to keep the mesh's witnesses from reporting lost entries as a fork.
func (t Commands) warnOfWitnesses(m localnode.SignedMesh) {
	if len(m.Value.Witnesses) == 0 {
		return
	}
	t.State("warning", "if the mesh has lost entries, its witnesses will report a fork and the keepers will be fined")
	t.State("witnesses", "in that case, reset each while all keepers are stopped: "+
		"stop it, move node/witness.head out of its home, and start it again")
}

// storeMembers saves a backup's membership chain, unless the home has a newer one. Keepers that were added later need
// it to start, and the restored keeper cannot prove it again without their signatures.
func storeMembers(home string, m localnode.SignedMesh, chain []byte) error {
	if chain == nil {
		return nil
	}
	view, err := wire.NewView(m, localnode.MembersFile(localnode.MeshFile(home)), func(record.Mesh) {})
	if err != nil {
		return err
	}
	return view.Accept(chain)
}

// verifyBackup fully verifies a backup and returns its tree head and any membership chain.
func verifyBackup(ctx context.Context, t Commands, dir string, m localnode.SignedMesh) (tree.Head, []byte, error) {
	l, err := ledger.OpenReadOnly(dir, m, ledger.Config{Log: slog.New(slog.DiscardHandler)})
	if scheduled, _ := fs.Glob(os.DirFS(dir), "ledger-*Z"); errors.Is(err, ledger.ErrNotFound) && len(scheduled) > 0 {
		err = fmt.Errorf("%w; name one of the backups in it, such as %s", err, filepath.Join(dir, slices.Max(scheduled)))
	}
	if err != nil {
		return tree.Head{}, nil, fmt.Errorf("ledger restore: %w", err)
	}
	defer l.Close()
	if err := l.SavedHeadError(); err != nil { // This may be the only backup, and a keeper signs new heads itself.
		t.State("warning", fmt.Sprintf("the backup's signed tree head is invalid, so entries may be missing: %v", err))
	}
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	rep, err := l.Verify(ctx, func(done, total uint64) {
		scr.At("verify", done, total, fmt.Sprintf("%d of %d entries", done, total))
	})
	var chain []byte
	if signed := l.Signed(); err == nil && signed.Note != "" { // A stopped keeper's backup has no quorum's signatures.
		chain, err = l.MemberChain(ctx, signed)
	}
	if err != nil {
		return rep.Head, nil, fmt.Errorf("ledger restore: %w", err)
	}
	return rep.Head, chain, nil
}

// sizeOf describes the size of a possibly damaged ledger, for an error message.
func sizeOf(dir string, m localnode.SignedMesh) string {
	l, err := ledger.OpenReadOnly(dir, m, ledger.Config{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return "and cannot be read"
	}
	defer l.Close()
	return fmt.Sprintf("with %d entries", l.Head().Size)
}
