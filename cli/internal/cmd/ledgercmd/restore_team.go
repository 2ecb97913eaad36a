package ledgercmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger"
	"idlemesh/ledger/quorum"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

const restoreTeam = "mesh restore"

// A Restoration makes a home's node the only keeper and gateway of its team.
type Restoration struct {
	localnode.User
	Mesh localnode.SignedMesh
	Node identity.Key
	Addr string
	// From is the directory of a node's copy, a mirror, a backup or a stopped keeper's ledger.
	From string
}

// RestoreTeam replays a ledger under all its rules, appends the restoration, and installs the result in the home. It
// returns the last entry that it has restored. The membership chain is stored last, because it starts the keeper, so an
// interrupted call can be repeated.
func (t Commands) RestoreTeam(ctx context.Context, r Restoration) (size uint64, last time.Time, _ error) {
	base := localnode.NodeBase(r.Home)
	if err := os.MkdirAll(base, 0o700); err != nil {
		return 0, last, err
	}
	scratch, err := os.MkdirTemp(base, "restoring-")
	if err != nil {
		return 0, last, err
	}
	defer os.RemoveAll(scratch)
	file := r.Mesh
	file.Value = file.Value.File()
	replay, err := ledgerview.OpenReplay(restoreTeam, scratch, file)
	if err != nil {
		return 0, last, err
	}
	var chain []byte
	err = t.replayFrom(ctx, restoreTeam, r.From, replay)
	if refusal, ok := errors.AsType[*term.Refusal](err); ok {
		refusal.Next = anotherCopy
	}
	size, last = replay.Next(), replay.Ledger.Time().Time()
	if err == nil {
		chain, err = r.appendTo(ctx, replay)
	}
	if err = errors.Join(err, replay.Ledger.Close()); err != nil {
		return 0, last, err
	}
	retire := func() error { return quorum.Retire(nil, filepath.Join(base, "quorum"), time.Now()) }
	if err := ledger.Restore(nil, scratch, filepath.Join(base, "ledger"), time.Now(), retire); err != nil {
		return 0, last, err
	}
	return size, last, withOwnership(storeMembers(r.Home, r.Mesh, chain), r.Home, base)
}

// replayFrom applies all entries in a directory, and compares the result with that directory's tree head.
func (t Commands) replayFrom(ctx context.Context, command, dir string, to *ledgerview.Replay) error {
	h, err := ledger.OpenHistory(dir, to.Ledger.Mesh())
	if err != nil {
		return &term.Refusal{Status: 5, Text: fmt.Sprintf("%s: %v", command, err)}
	}
	defer h.Close()
	head := h.Head
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	for row, err := range h.Rows(ctx) {
		if err == nil {
			err = to.Add(wire.Row{Index: row.Index, Time: row.Time, Entry: row.Entry})
		}
		if err = errors.Join(err, context.Cause(ctx)); err != nil {
			return &term.Refusal{Status: 7, Text: err.Error()}
		}
		scr.At("replay", to.Next(), head.Size, fmt.Sprintf("%d of %d entries", to.Next(), head.Size))
	}
	err = to.Flush()
	if err == nil && to.Ledger.UnsignedHead().Root != head.Root {
		err = fmt.Errorf("%s: the entries in %s do not match their tree head", command, dir)
	}
	if err == nil && head.Note != "" {
		_, err = tree.Open(head.Note, to.Ledger.Mesh())
	}
	if err != nil {
		return &term.Refusal{Status: 7, Text: err.Error()}
	}
	return nil
}

const anotherCopy = "fetch the directory node/copy from the home of a member who shares a machine, or a backup, " +
	"and run: meshctl mesh restore DIR"

// RefuseNonOperator returns the error for a restoration by a key that is not one of the operators.
func RefuseNonOperator(m record.Mesh) error {
	return &term.Refusal{Status: 4, Text: restoreTeam + ": only an operator of " + m.Name + " can do this",
		Next: "keep your node running, so that an operator can read its copy of the ledger"}
}

// appendTo appends the restoration, and returns the membership chain that ends with it.
func (r Restoration) appendTo(ctx context.Context, replay *ledgerview.Replay) ([]byte, error) {
	l := replay.Ledger
	m := l.Mesh().Value
	newest := r.Mesh.Value
	if m.Extends(newest) {
		newest = m
	}
	if !newest.IsOperator(r.Key.ID()) {
		return nil, RefuseNonOperator(newest)
	}
	if !m.Extends(newest) { // The restoration would undo a change that this machine knows.
		return nil, &term.Refusal{Status: 7, Next: anotherCopy,
			Text: fmt.Sprintf("%s: %s ends before the team's last change of operators or keepers", restoreTeam, r.From)}
	}
	change := m.Restoration(r.Key.PublicKey(), record.Member{Key: r.Node.PublicKey(), Addr: r.Addr})
	e, err := record.ApproveAsOperator(m, change, r.Key)
	if err == nil {
		e.Seq, err = l.NextSeq(r.Key.ID(), e.Stream)
	}
	if err != nil {
		return nil, err
	}
	signed, err := record.Sign(r.Key, e)
	if err == nil {
		err = replay.Add(wire.Row{Index: replay.Next(), Time: max(l.Time(), record.At(time.Now())), Entry: signed.Raw()})
	}
	if err == nil {
		err = replay.Flush()
	}
	if err != nil {
		return nil, err
	}
	unsigned := l.UnsignedHead()
	head, err := tree.Sign(r.Node, r.Mesh.Ref(), unsigned.Size, unsigned.Root)
	if err != nil {
		return nil, err
	}
	return l.MemberChain(ctx, head)
}
