package ledger_test

import (
	"crypto/sha256"
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
)

// TestHashPrefixCollisions simulates collisions by adding an unrelated entry under every key of the hash-prefix
// indexes. Lookups by hash and by idempotency key must still return only the right entry, and Verify must detect the
// extra values.
func TestHashPrefixCollisions(t *testing.T) {
	w, files := newFixture(), vfs.NewMem()
	l := w.open(t, files)
	raws := []record.Raw{w.deposit(1), w.deposit(2), w.deposit(3)}
	apply(t, l, raws...)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	for _, prefix := range []string{"h/", "k/"} {
		tamper(t, files, prefix, func(db *pebble.DB, _, _ []byte) error {
			it := must(db.NewIter(&pebble.IterOptions{LowerBound: []byte(prefix), UpperBound: []byte{prefix[0] + 1}}))
			for it.First(); it.Valid(); it.Next() {
				other := append(make([]byte, 7), (it.Value()[7]+1)%3)
				must(0, db.Set(it.Key(), append(other, it.Value()...), pebble.Sync))
			}
			return it.Close()
		})
	}
	l = w.open(t, files)
	for i, raw := range raws {
		var found []uint64
		for row, err := range l.Query(t.Context(), ledger.Query{Hash: sha256.Sum256(raw)}) {
			found = append(found, row.Index)
			must(0, err)
		}
		if !slices.Equal(found, []uint64{uint64(i)}) {
			t.Errorf("by hash: entries %d, want %d", found, i)
		}
	}
	for i, o := range apply(t, l, append(raws, w.deposit(4))...) {
		if o.Index != uint64(i) || o.Known != (i < 3) {
			t.Errorf("again: %+v, want %d", o, i)
		}
	}
	if _, err := l.Verify(t.Context(), nil); !errors.Is(err, ledger.ErrCorrupt) {
		t.Errorf("Verify: %v", err)
	}
}
