package ledger

import (
	"context"
	"iter"
	"log/slog"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// A History reads the entries in the directory of a Copy, a mirror, a backup or a stopped keeper's ledger. It verifies
// nothing, and must be closed.
type History struct {
	// Head is signed only in a Copy.
	Head tree.Head

	dir    string
	ledger *Ledger // nil for a Copy
}

// OpenHistory opens a directory of a mesh, which may be of any of its forks.
func OpenHistory(dir string, mesh record.Signed[record.Mesh]) (*History, error) {
	head, err := CopyHead(dir)
	if !isNotExist(err) {
		return &History{Head: head, dir: dir}, err
	}
	mesh.Value = mesh.Value.File()
	l, err := OpenReadOnly(dir, mesh, Config{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	return &History{Head: l.UnsignedHead(), ledger: l}, nil
}

// Rows yields the entries under the head.
func (h *History) Rows(ctx context.Context) iter.Seq2[Row, error] {
	if h.ledger == nil {
		return ReadCopy(h.dir, h.Head.Size)
	}
	return h.ledger.Query(ctx, Query{})
}

// Close releases the directory.
func (h *History) Close() error {
	if h.ledger == nil {
		return nil
	}
	return h.ledger.Close()
}
