package ledger_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger/record"
)

// TestLongBatch checks that each outcome belongs to the right entry when a batch is verified in parallel chunks and
// contains forged entries throughout.
func TestLongBatch(t *testing.T) {
	w := newFixture()
	l := w.open(t, vfs.NewMem())
	defer l.Close()
	var batch []record.Raw
	bad := map[int]bool{}
	for i := range 300 {
		d := w.deposit(1)
		if i%7 == 3 {
			forged := bytes.Clone(d)
			forged[len(forged)-1] ^= 1
			bad[len(batch)] = true
			batch = append(batch, forged)
		}
		batch = append(batch, d)
	}
	outs, err := l.Apply(batch)
	if err != nil || len(outs) != len(batch) {
		t.Fatal(len(outs), err)
	}
	next := outs[0].Index
	for i, o := range outs {
		switch {
		case bad[i] && !errors.Is(o.Err, record.ErrSignature):
			t.Errorf("forged entry %d: %v", i, o.Err)
		case !bad[i] && (o.Err != nil || o.Index != next):
			t.Errorf("entry %d has index %d, want %d: %v", i, o.Index, next, o.Err)
		case !bad[i]:
			next++
		}
	}
}
