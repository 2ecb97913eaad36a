package ledgerview

import (
	"context"
	"fmt"

	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/wire"
)

// Badges replays the first size entries of the log, or all if size is zero, and verifies their signatures.
func Badges(ctx context.Context, src Source, size uint64) (*badge.Book, error) {
	book := badge.New(src.Mesh().Value)
	q := wire.QueryRequest{Size: size}
	for e, err := range wire.OpenRows(q, Pages(ctx, src, q)) {
		if err != nil {
			return nil, err
		}
		if next, _ := book.Head(); e.Index != next {
			return nil, wire.Refuse(wire.Unverified, fmt.Sprintf("the keeper left out entry %d", next))
		}
		book.Add(e.Index, e.Time, record.Summarize(e.By(), e.Value))
	}
	return book, nil
}
