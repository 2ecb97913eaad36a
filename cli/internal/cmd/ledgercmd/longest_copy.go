package ledgercmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/client"
	"idlemesh/mesh/node"
)

// TakeLongestCopy makes a restoration start from the longest of the surveyed copies, if its own directory has fewer
// entries. The caller must call discard after the restoration.
func (t Commands) TakeLongestCopy(
	ctx context.Context, cl *client.Client, r *Restoration, copies []client.SurveyedCopy,
) (discard func(), _ error) {
	own := entriesIn(r.From, r.Mesh)
	local := filepath.Join(localnode.NodeBase(r.Home), node.CopyDir) // The home's node may be stopped.
	dirs := []string{local}
	for _, name := range node.SetAsideCopies(localnode.NodeBase(r.Home)) { // The node may have followed a void fork.
		dirs = append(dirs, filepath.Join(localnode.NodeBase(r.Home), name))
	}
	if _, isKeeper := r.Mesh.Value.Keeper(r.Node.ID()); isKeeper {
		dirs = append(dirs, filepath.Join(localnode.NodeBase(r.Home), "ledger"))
	}
	for _, dir := range dirs {
		if size := entriesIn(dir, r.Mesh); size > own {
			t.State("copy", fmt.Sprintf("this machine has %d entries, and %s only %d", size, r.From, own))
			r.From, own = dir, size
		}
	}
	if len(copies) == 0 || copies[0].Head.Size <= own {
		return func() {}, nil
	}
	dir, err := os.MkdirTemp(r.Home, "copy-")
	if err != nil {
		return nil, err
	}
	discard = func() { _ = os.RemoveAll(dir) }
	var failures []error
	for _, x := range copies {
		if x.Head.Size < copies[0].Head.Size {
			break
		}
		t.State("copy", fmt.Sprintf("node %s has %d entries, and %s only %d", x.Node.Short(), x.Head.Size, r.From, own))
		err := t.download(ctx, cl, x, dir)
		if err == nil {
			r.From = dir
			return discard, nil
		}
		failures = append(failures, fmt.Errorf("node %s: %w", x.Node.Short(), err))
	}
	discard()
	return nil, &term.Refusal{
		Status: 1, Text: fmt.Sprintf("%s: cannot read the longest copy: %v", restoreTeam, errors.Join(failures...)),
		Next: "try again; to go on without that copy, stop its node and add --force",
	}
}

// entriesIn returns the number of entries in a copy or a ledger, or zero if it cannot be read or is a copy of
// another fork.
func entriesIn(dir string, m localnode.SignedMesh) uint64 {
	h, err := ledger.OpenHistory(dir, m)
	if err != nil {
		return 0
	}
	defer h.Close()
	if _, err := tree.Open(h.Head.Note, m); h.Head.Note != "" && err != nil {
		return 0
	}
	return h.Head.Size
}

// download stores a node's copy in a directory, and verifies it against its head.
func (t Commands) download(ctx context.Context, cl *client.Client, from client.SurveyedCopy, dir string) error {
	to, err := ledger.OpenCopy(dir)
	if err != nil {
		return err
	}
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	var done uint64
	err = to.Extend(from.Head, func(yield func([]byte, error) bool) {
		for leaf, err := range cl.CopiedLeaves(ctx, from) {
			done++
			scr.At("download", done, from.Head.Size, fmt.Sprintf("%d of %d entries", done, from.Head.Size))
			if !yield(leaf, err) {
				return
			}
		}
	})
	return errors.Join(err, to.Close())
}
