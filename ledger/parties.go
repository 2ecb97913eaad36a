package ledger

import (
	"bytes"
	"cmp"

	"github.com/cockroachdb/pebble/v2"

	"idlemesh/ledger/record"
)

// Parties returns the lowest IDs in the range [lo, hi] that some entry involves, at most limit of them.
func (l *Ledger) Parties(lo, hi record.NodeID, limit int) (found []record.NodeID, _ error) {
	release, err := l.acquire()
	if err != nil {
		return nil, err
	}
	defer release()
	after := func(id record.NodeID) []byte { return key(keyNode, id[:], bytes.Repeat([]byte{0xff}, 9)) }
	it, err := l.db.NewIter(&pebble.IterOptions{LowerBound: key(keyNode, lo[:]), UpperBound: after(hi)})
	if err != nil {
		return nil, err
	}
	for ok := it.First(); ok && len(found) < limit; ok = it.SeekGE(after(found[len(found)-1])) {
		var id record.NodeID
		copy(id[:], it.Key()[len(keyNode):])
		found = append(found, id)
	}
	return found, l.guard.checkRead(cmp.Or(it.Error(), it.Close()))
}
