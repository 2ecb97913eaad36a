package ledgercmd

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger"
	"idlemesh/ledger/quorum"
	"idlemesh/mesh/identity"
)

func (t Commands) recoverCommand() *cli.Command {
	return &cli.Command{
		Name: "recover", Usage: "Re-form the Raft group from this stopped keeper, after a majority has lost its disks",
		Description: "meshctl ledger recover",
		Action:      term.WithOperands(0, 0, t.ledgerRecover),
	}
}

func (t Commands) ledgerRecover(c *cli.Context, _ []string) error {
	return withStoppedNode(c, "ledger recover", func(home, base string, m localnode.SignedMesh) error {
		dir, quiet := filepath.Join(base, "ledger"), slog.New(slog.DiscardHandler)
		if _, err := os.Stat(dir); err != nil {
			return term.Usage("meshctl ledger restore DIR", "ledger recover: this node has no ledger")
		}
		key, err := identity.Open(localnode.NodeKeyFile(home))
		if err != nil {
			return err
		}
		l, err := ledger.Open(dir, m, key, ledger.Config{Log: quiet})
		if err != nil {
			return fmt.Errorf("ledger recover: %w", err)
		}
		if !l.Mesh().Value.Replicated() {
			l.Close()
			return term.Usage("meshctl node run", "ledger recover: this mesh has one keeper, and so no Raft group")
		}
		err = quorum.Recover(filepath.Join(base, "quorum"), quorum.Config{Ledger: l, Key: key, Mesh: m, Log: quiet})
		head, last := l.Head(), l.Time()
		if err = errors.Join(err, l.Close()); err != nil {
			return fmt.Errorf("ledger recover: %w", err)
		}
		fmt.Fprintf(t.Err, "This keeper's ledger has size %d, and ends at %s. Later entries are lost unless another "+
			"keeper has them.\n", head.Size, time.UnixMilli(int64(last)).UTC().Format(time.RFC3339))
		t.warnOfWitnesses(m)
		t.Hint("next", "run this command on every keeper that has its disk, then start a quorum of keepers")
		return term.Show(t.Terminal, c, backupView{dir, headView{head.Size, head.Root}}, backupColumns)
	})
}

// withStoppedNode calls f while it holds the lock of the home's node. The base is that node's directory.
func withStoppedNode(c *cli.Context, command string, f func(home, base string, m localnode.SignedMesh) error) error {
	home, err := localnode.Home(c)
	if err != nil {
		return err
	}
	if !localnode.HasLedger(c) {
		return &term.Refusal{
			Status: 1, Text: fmt.Sprintf("%s: %s has no mesh.cbor", command, home),
			Next: "copy the keeper's saved key, node.key and mesh.cbor there, or use another --home",
		}
	}
	m, base, err := localnode.OwnMesh(home)
	if err != nil {
		return err
	}
	lock, err := localnode.TakeNodeLock(base)
	if errors.Is(err, localnode.ErrTaken) {
		return &term.Refusal{
			Status: 1, Text: fmt.Sprintf("%s: the node is running (process %d)", command, localnode.LockPID(base)),
			Next: "stop it first",
		}
	}
	if err != nil {
		return err
	}
	defer lock.Release()
	return withOwnership(f(home, base, m), home, base)
}

// withOwnership calls returnToOwner after a command, and returns the command's error if there is one. A command that
// has failed may have written files too.
func withOwnership(err error, home, base string) error {
	return cmp.Or(err, returnToOwner(home, base))
}
