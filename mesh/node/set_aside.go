package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

// A node sets its copy or its ledger aside when the team follows another fork. This file offers each such history to
// the team's keepers, which lost_entries.go describes.

const (
	setAsidePoll = 5 * time.Second
	// setAsideRetry is the pause after a keeper has not taken a history.
	setAsideRetry = time.Minute
	// reportedName is the file, in a history's directory, that names the fork whose keepers have had it.
	reportedName = "reported"
)

// ForkName returns a name for the fork to which a version of the members belongs.
func ForkName(m record.Mesh) string {
	founding := m.Founding()
	return fmt.Sprintf("%d-%s", founding.MemberChanges(), founding.Keepers[0].Key.ID().Short())
}

// SetAsideCopies returns the names of the copies that the node in a directory has set aside.
func SetAsideCopies(dir string) []string { return namesIn(dir, CopyDir+".*") }

// setAside returns the names of the histories that the node no longer extends.
func (n *Node) setAside() []string {
	names := slices.Concat(SetAsideCopies(n.cfg.Dir), namesIn(n.cfg.Dir, "ledger.[0-9]*"))
	if n.cfg.Keeper {
		names = append(names, namesIn(n.cfg.Dir, CopyDir)...)
	}
	return slices.DeleteFunc(names, n.isEmptyCopy)
}

// isEmptyCopy reports whether a directory is a copy that has never received an entry.
func (n *Node) isEmptyCopy(name string) bool {
	_, err := ledger.CopyHead(filepath.Join(n.cfg.Dir, name))
	return strings.HasPrefix(name, CopyDir) && errors.Is(err, fs.ErrNotExist)
}

func namesIn(dir, pattern string) []string {
	names, _ := fs.Glob(os.DirFS(filepath.Clean(dir)), pattern) // Only a malformed pattern is an error.
	return names
}

// openSetAside opens one of those histories, with a signed head.
func (n *Node) openSetAside(name string) (*ledger.History, error) {
	h, err := ledger.OpenHistory(filepath.Join(n.cfg.Dir, name), n.mesh)
	if err != nil || h.Head.Note != "" {
		return h, err
	}
	if h.Head, err = tree.Sign(n.key, n.mesh.Ref(), h.Head.Size, h.Head.Root); err != nil {
		return nil, errors.Join(err, h.Close())
	}
	return h, nil
}

// reportSetAside offers each history once to the keepers of the chosen fork, until ctx is cancelled.
func (n *Node) reportSetAside(ctx context.Context) error {
	for pause := setAsidePoll; delay.Sleep(ctx, pause); {
		pause = setAsidePoll
		if !n.view.Forks().HasRestoration() {
			continue
		}
		for _, name := range n.setAside() {
			err := n.reportOnce(ctx, name)
			if err != nil && !wire.IsUnreachable(err) && ctx.Err() == nil {
				pause = setAsideRetry
				n.cfg.Log.Warn("cannot give the keepers a history that was set aside", "dir", name, "err", err)
			}
		}
	}
	return nil
}

func (n *Node) reportOnce(ctx context.Context, name string) error {
	marker, fork := filepath.Join(n.cfg.Dir, name, reportedName), ForkName(n.current())
	if reported, _ := os.ReadFile(marker); string(reported) == fork {
		return nil
	}
	h, err := n.openSetAside(name)
	if err != nil {
		return err
	}
	q := wire.SetAside{Name: name, Head: h.Head.Note}
	if err := h.Close(); err != nil {
		return err
	}
	for _, keeper := range wire.IDs(n.current().Keepers) { // The copy takes longer than a keeper's usual timeout.
		// The keeper needs the chain of the history's fork, and the evidence against it.
		if err = n.view.Exchange(ctx, n.endpoint, keeper); err == nil {
			_, err = wire.Call(ctx, n.endpoint, keeper, wire.ReportSetAside, q)
		}
		if err == nil {
			return atomicfile.WriteFile(marker, []byte(fork))
		}
	}
	return err
}

func (n *Node) readSetAside(ctx context.Context, _ wire.Caller, q wire.SetAside, send func(wire.Leaf) error) error {
	if !slices.Contains(n.setAside(), q.Name) {
		return wire.Refuse(wire.NotFound, "this node has set no such history aside")
	}
	h, err := n.openSetAside(q.Name)
	if err != nil {
		return err
	}
	defer h.Close()
	for row, err := range h.Rows(ctx) {
		if err == nil && row.Index >= q.From {
			err = send(wire.Leaf{Index: row.Index, Raw: row.Leaf})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
