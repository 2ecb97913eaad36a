package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/wire"
)

// Whoever restores a team must find all copies of its ledger after the keepers are gone. Each copy therefore lists the
// nodes that hold the others, and each node lets the operators read its own.

const (
	holdersName = "holders.json"
	// holdersPoll is how often a node renews that list. An operator's node does so with every head.
	holdersPoll = time.Minute
	// holderResolution is the precision of the list's times, which keeps an idle disk idle.
	holderResolution = 24 * time.Hour
	// holderRetention is how long a node stays on the list after it was last seen.
	holderRetention = 30 * holderResolution
)

// ReadCopyHolders returns the nodes that a copy of the ledger lists. It returns none if the list is missing or damaged.
func ReadCopyHolders(dir string) (all []wire.CopyHolder) {
	text, err := os.ReadFile(filepath.Join(dir, holdersName))
	if err != nil || json.Unmarshal(text, &all) != nil {
		return nil
	}
	return all
}

// noteHolders adds the holders that a keeper knows to the list. A keeper forgets those that are off when it restarts.
func (c *copier) noteHolders(ctx context.Context) error {
	c.listedAt = time.Now()
	old := ReadCopyHolders(c.dir())
	byNode := map[record.NodeID]wire.CopyHolder{}
	for _, h := range old {
		byNode[h.Node] = h
	}
	for h, err := range wire.AskStream(ctx, c.keepers, wire.CopyHolders, wire.Ack{}) {
		if err != nil {
			return nil // The copy itself matters more, and a keeper of 8da145ad has no list.
		}
		h.Seen = record.At(h.Seen.Time().Truncate(holderResolution))
		if h.Seen >= byNode[h.Node].Seen {
			byNode[h.Node] = h
		}
	}
	maps.DeleteFunc(byNode, func(_ record.NodeID, h wire.CopyHolder) bool {
		return c.n.cfg.Now().Sub(h.Seen.Time()) > holderRetention
	})
	all := slices.SortedFunc(maps.Values(byNode), func(a, b wire.CopyHolder) int {
		return bytes.Compare(a.Node[:], b.Node[:])
	})
	if slices.Equal(all, old) {
		return nil
	}
	text, err := json.Marshal(all)
	if err != nil {
		return err
	}
	return atomicfile.WriteFile(filepath.Join(c.dir(), holdersName), text)
}

// copyFor returns the directory and the head of this node's copy, if the caller is an operator.
func (n *Node) copyFor(c wire.Caller) (dir string, head wire.HeadReply, _ error) {
	if m := n.current(); !m.Params.Team || !m.IsOperator(c.ID) {
		return "", head, wire.Refuse(wire.Denied, "only a team's operators may read a node's copy of the ledger")
	}
	dir = filepath.Join(n.cfg.Dir, CopyDir)
	stored, err := ledger.CopyHead(dir)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return dir, wire.HeadReply(stored), err
}

func (n *Node) describeCopy(_ context.Context, c wire.Caller, _ wire.Ack, send func(wire.CopyDescription) error) error {
	dir, head, err := n.copyFor(c)
	if err != nil {
		return err
	}
	if err := send(wire.CopyDescription{Head: &head}); err != nil {
		return err
	}
	for _, h := range ReadCopyHolders(dir) {
		if err := send(wire.CopyDescription{Holder: &h}); err != nil {
			return err
		}
	}
	return nil
}

func (n *Node) readCopy(_ context.Context, c wire.Caller, _ wire.Ack, send func(wire.Leaf) error) error {
	dir, head, err := n.copyFor(c)
	if err != nil {
		return err
	}
	for row, err := range ledger.ReadCopy(dir, head.Size) {
		if err == nil {
			err = send(wire.Leaf{Index: row.Index, Raw: row.Leaf})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
