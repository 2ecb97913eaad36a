package ledger

import (
	"context"

	"idlemesh/ledger/record"
)

// Scan calls f for each of the log's first size entries in order, or for all if size is zero. It is faster than Query
// because it reads the store sequentially and copies nothing, so the leaf is valid only during the call.
func (l *Ledger) Scan(ctx context.Context, size uint64, f func(index uint64, leaf record.Leaf) error) (err error) {
	release, err := l.acquire()
	if err != nil {
		return err
	}
	defer release()
	if all := l.UnsignedHead().Size; size == 0 || size > all {
		size = all
	}
	var stopped error // An error of the caller must not mark the ledger as damaged.
	err = l.view().eachLeaf(l.db, indexRange{0, size}, func(index uint64, raw []byte) error {
		leaf, err := record.OpenLeaf(raw)
		if err != nil {
			return entryError(index, err)
		}
		if stopped = context.Cause(ctx); stopped == nil {
			stopped = f(index, leaf)
		}
		return stopped
	})
	if stopped != nil {
		return stopped
	}
	return l.guard.checkRead(err)
}
