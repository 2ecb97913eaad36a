package node

import (
	"context"
	"errors"
	"iter"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/quorum"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

// CopyDir is the directory, in that of a team's node, which holds its ledger.Copy.
const CopyDir = "copy"

const (
	// copyPause lets a busy ledger's entries gather, so that a member's disk syncs at most a few times in a second.
	copyPause = 500 * time.Millisecond
	// copyRetry is the pause after an error.
	copyRetry = 5 * time.Second
)

// openCopy lets a team survive its keepers. Every other node copies the ledger.
func (n *Node) openCopy() error {
	wire.HandleStream(&n.mux, wire.DescribeCopy, n.describeCopy)
	wire.HandleStream(&n.mux, wire.ReadCopy, n.readCopy)
	if n.mesh.Value.Params.Team && !n.cfg.Keeper {
		c := &copier{n: n, keepers: wire.KeepersOf(n.mesh.Value, n.picker, n.ID())}
		n.runs = append(n.runs, c.run)
	}
	return nil
}

// A copier keeps a node's copy of the ledger up to date.
type copier struct {
	n          *Node
	keepers    *wire.Keepers
	copy       *ledger.Copy // nil until it has been opened
	successors map[record.NodeID][]string
	listedAt   time.Time // when it last asked for the other holders
}

func (c *copier) dir() string { return filepath.Join(c.n.cfg.Dir, CopyDir) }

func (c *copier) run(ctx context.Context) error {
	defer c.close()
	var logged string
	for pause := time.Duration(0); delay.Sleep(ctx, pause); {
		err := c.catchUp(ctx)
		// An empty copy stays, or a keeper whose entries never match its head would fill the disk with attempts.
		if errors.Is(err, ledger.ErrDiverged) && c.copy.Size() > 0 || errors.Is(err, ledger.ErrCorrupt) {
			err = c.startOver(err)
		}
		pause = copyPause
		if err != nil {
			pause = copyRetry
		}
		// The node reports unreachable keepers elsewhere, and new keepers' heads verify once it has their chain.
		_, isRemote := errors.AsType[*wire.Error](err)
		if err != nil && !isRemote && !errors.Is(err, tree.ErrHead) && ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			c.n.cfg.Log.Warn("cannot copy the team's ledger", "err", err)
		}
	}
	return nil
}

func (c *copier) close() {
	if c.copy != nil {
		_ = c.copy.Close() // Every write has been synced.
	}
	c.copy = nil
}

// startOver moves the copy aside. It deletes nothing, because the copy may hold entries that the keepers have lost.
func (c *copier) startOver(why error) error {
	c.close()
	c.n.cfg.Log.Warn("moving this node's copy of the ledger aside, and starting another", "why", why, "dir", c.dir())
	return quorum.Retire(nil, c.dir(), c.n.cfg.Now())
}

func (c *copier) catchUp(ctx context.Context) (err error) {
	if c.copy == nil {
		if c.copy, err = ledger.OpenCopy(c.dir()); err != nil {
			return err
		}
	}
	q := wire.CopyRequest{Size: c.copy.Size(), Key: c.n.key.PublicKey()}
	if own := c.n.cfg.Network.Own; own != nil {
		q.Addrs = own()
	}
	rep, err := wire.Ask(ctx, c.keepers, wire.CopyHead, q)
	if err != nil {
		return err
	}
	if !maps.EqualFunc(rep.Successors, c.successors, slices.Equal) {
		if err := c.n.cfg.Network.Book.AddSuccessors(rep.Successors); err != nil {
			return err
		}
		c.successors = rep.Successors
	}
	head, err := tree.Open(rep.Head.Note, c.n.view.Mesh())
	if err != nil {
		return err
	}
	_, isSuccessor := rep.Successors[c.n.ID()]
	if isSuccessor || time.Since(c.listedAt) > holdersPoll {
		if err := c.noteHolders(ctx); err != nil {
			return err
		}
	}
	return c.copy.Extend(head, rawLeaves(wire.AskStream(ctx, c.keepers, wire.Follow, wire.FollowRequest{From: q.Size})))
}

func rawLeaves(leaves iter.Seq2[wire.Leaf, error]) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for leaf, err := range leaves {
			if !yield(leaf.Raw, err) {
				return
			}
		}
	}
}
