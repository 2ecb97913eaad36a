// Package ledgerview reads, verifies and formats ledger entries for the commands and the dashboard.
package ledgerview

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"math"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/wire"
)

// A Source reads the ledger, from a keeper or from a local copy.
type Source interface {
	Mesh() record.Signed[record.Mesh]
	Head(context.Context) (wire.HeadReply, error)
	Query(context.Context, wire.QueryRequest) iter.Seq2[wire.Row, error]
	BalanceAt(ctx context.Context, of record.NodeID, size uint64) (wire.BalanceReply, error)
	Prove(ctx context.Context, index uint64) (tree.Proof, error)
	HeadAt(ctx context.Context, size uint64) (wire.HeadReply, error)
	Consistency(ctx context.Context, older, newer uint64) ([]record.Ref, error)
	Tile(context.Context, wire.TileRequest) ([]byte, error)
}

// Newest returns the trusted mesh with any further membership changes that the source has verified for it.
func Newest(src Source, trusted record.Signed[record.Mesh]) record.Signed[record.Mesh] {
	if m := src.Mesh(); m.Ref() == trusted.Ref() && m.Value.Extends(trusted.Value) {
		return m
	}
	return trusted
}

// pageRows is the number of rows requested at a time, so that a slow reader does not tie up the keeper.
const pageRows = 1000

// Pages yields the rows that match q, page by page. Entries appended after the call starts are not included.
func Pages(ctx context.Context, src Source, q wire.QueryRequest) iter.Seq2[wire.Row, error] {
	return func(yield func(wire.Row, error) bool) {
		if q.Size == 0 {
			head, err := src.Head(ctx)
			if err != nil {
				yield(wire.Row{}, err)
				return
			}
			if q.Size = head.Size; q.Size == 0 {
				return
			}
		}
		left := cmp.Or(q.Limit, math.MaxUint32)
		if q.Reverse && q.From > 0 {
			q.Size, q.From = min(q.Size, q.From+1), 0
		}
		for left > 0 {
			q.Limit = min(left, pageRows)
			n := uint32(0)
			for row, err := range src.Query(ctx, q) {
				if err == nil {
					err = checkInPage(q, row, n)
				}
				if !yield(row, err) || err != nil {
					return
				}
				n++
				if q.Reverse {
					q.Size = row.Index
				} else {
					q.From = row.Index + 1
				}
			}
			left -= n
			if n < q.Limit || q.Size == 0 {
				return
			}
		}
	}
}

// checkInPage rejects a row outside the requested page, because the keeper is not trusted.
func checkInPage(q wire.QueryRequest, row wire.Row, n uint32) error {
	if row.Index < q.From || row.Index >= q.Size || n >= q.Limit {
		return wire.Refuse(wire.Unverified, fmt.Sprintf("the keeper sent entry %d out of order", row.Index))
	}
	return nil
}
