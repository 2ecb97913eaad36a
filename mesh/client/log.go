package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/wire"
)

// Query yields ledger entries without verifying them. Use Prove to verify an entry.
func (c *Client) Query(ctx context.Context, q wire.QueryRequest) iter.Seq2[wire.Row, error] {
	return wire.AskStream(ctx, c.keepers, wire.Query, q)
}

// Prove returns an inclusion proof for the entry at index, verified against the keys in the mesh file.
func (c *Client) Prove(ctx context.Context, index uint64) (tree.Proof, error) {
	rep, err := wire.Ask(ctx, c.keepers, wire.Prove, wire.ProveRequest{Index: index})
	if err != nil {
		return tree.Proof{}, err
	}
	var p tree.Proof
	err = p.UnmarshalText([]byte(rep.Proof))
	if err == nil {
		err = c.verified(ctx, func(m record.Signed[record.Mesh]) error { _, err := tree.Check(p, m); return err })
	}
	if err == nil && p.Index != index {
		err = fmt.Errorf("the keeper returned a proof for the wrong entry (%d)", p.Index)
	}
	if err != nil {
		return p, unproven(index, err)
	}
	return p, nil
}

// Receipt returns an inclusion proof as a COSE Receipt (RFC 9942), verified against the keys in the mesh file.
func (c *Client) Receipt(ctx context.Context, index uint64) ([]byte, tree.Proven, error) {
	rep, err := wire.Ask(ctx, c.keepers, wire.Prove, wire.ProveRequest{Index: index, COSE: true})
	if err != nil {
		return nil, tree.Proven{}, err
	}
	got, err := tree.CheckReceipt(rep.Receipt, c.Mesh())
	if err == nil && got.Index != index {
		err = fmt.Errorf("the keeper returned a proof for the wrong entry (%d)", got.Index)
	}
	if err != nil {
		return nil, got, unproven(index, err)
	}
	return rep.Receipt, got, nil
}

// unproven returns the error for a proof that could not be checked.
func unproven(index uint64, err error) error {
	if errors.Is(err, record.ErrNewer) {
		return fmt.Errorf("prove: %w", err)
	}
	return wire.Refuse(wire.Unverified, fmt.Sprintf("prove entry %d: %v", index, err))
}

// HeadAt returns the ledger's tree head at an earlier size. Zero means the latest.
func (c *Client) HeadAt(ctx context.Context, size uint64) (wire.HeadReply, error) {
	rep, err := wire.Ask(ctx, c.keepers, wire.Head, wire.HeadRequest{Size: size})
	if err == nil && rep.Note != "" { // The caller verifies the head against Mesh, which must know its signers.
		_ = c.verified(ctx, func(m record.Signed[record.Mesh]) error { _, err := tree.Open(rep.Note, m); return err })
	}
	return rep, err
}

// Consistency returns a Merkle consistency proof between two ledger sizes. Verify it with tree.CheckConsistency.
func (c *Client) Consistency(ctx context.Context, older, newer uint64) ([]record.Ref, error) {
	rep, err := wire.Ask(ctx, c.keepers, wire.Consistency, wire.ConsistencyRequest{Older: older, Newer: newer})
	return rep.Path, err
}

// Tile returns a C2SP tlog-tile or an entry bundle of the ledger, without verifying it.
func (c *Client) Tile(ctx context.Context, q wire.TileRequest) ([]byte, error) {
	rep, err := wire.Ask(ctx, c.keepers, wire.Tile, q)
	return rep.Data, err
}

// Backup tells a keeper to copy its ledger to a directory on the keeper's machine, and returns a tree head that the
// copy covers. The caller must be the keeper's operator.
func (c *Client) Backup(ctx context.Context, id record.NodeID, dir string) (wire.HeadReply, error) {
	return wire.Call(ctx, c.endpoint, id, wire.Backup, wire.BackupRequest{Dir: dir})
}

// Archive tells a keeper to move the entries from before a time to a directory on the keeper's machine, and yields its
// progress. The caller must be the keeper's operator.
func (c *Client) Archive(
	ctx context.Context, id record.NodeID, q wire.ArchiveRequest,
) iter.Seq2[wire.ArchiveReply, error] {
	return wire.Stream(ctx, c.endpoint, id, wire.Archive, q)
}

// ReadLog runs the callback for every ledger entry in order, and then verifies that exactly these entries hash to a
// tree head signed by the keepers. If ReadLog returns an error, the caller must discard all entries it was given.
func (c *Client) ReadLog(
	ctx context.Context, each func(row wire.Row, e record.Signed[record.Entry], size uint64),
) (tree.Head, error) {
	rep, err := c.Head(ctx)
	if err != nil {
		return tree.Head{}, err
	}
	head, err := tree.Open(rep.Note, c.Mesh())
	if err != nil {
		return head, wire.Refuse(wire.Unverified, err.Error())
	}
	var edge tree.CompactRange
	var read uint64
	for row, err := range c.Query(ctx, wire.QueryRequest{Size: head.Size}) {
		if err != nil {
			return head, err
		}
		e, err := row.Open(0)
		leaf, errLeaf := record.Encode(record.Leaf{Time: row.Time, Entry: row.Entry})
		if err := cmp.Or(err, errLeaf); err != nil {
			return head, err
		}
		row.Index = read
		each(row, e, head.Size)
		edge.Add(read, leaf)
		read++
	}
	if read != head.Size || edge.Root() != head.Root {
		return head, wire.Refuse(wire.Unverified, "the keeper's entries do not match the signed tree head")
	}
	return head, nil
}

// Entries is like Query but decodes the entries and verifies their signatures.
func (c *Client) Entries(ctx context.Context, q wire.QueryRequest) iter.Seq2[wire.OpenRow, error] {
	return wire.OpenRows(q, c.Query(ctx, q))
}
