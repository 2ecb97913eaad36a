package ledger_test

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// applyAt appends raws at the given raft index and time, and fails the test on an error.
func applyAt(t testing.TB, l *ledger.Ledger, mark uint64, at record.Millis, raws ...record.Raw) {
	t.Helper()
	outs, err := l.ApplyAt(ledger.Check(raws), ledger.Position{Mark: mark, Time: at})
	if err != nil || outs[len(outs)-1].Err != nil {
		t.Fatalf("raft index %d: %+v, %v", mark, outs, err)
	}
}

// TestApplyAt checks that the same batches at the same positions produce identical ledgers regardless of local
// clocks, and that each raft index is applied only once, even across a restart.
func TestApplyAt(t *testing.T) {
	w := newFixture()
	fs := [2]*vfs.MemFS{vfs.NewMem(), vfs.NewMem()}
	a, b := w.open(t, fs[0]), must(ledger.Open("mesh", w.mesh, w.keeper,
		ledger.Config{FS: fs[1], Now: func() time.Time { return time.Unix(1, 0) }}))
	one, two := w.deposit(1), w.deposit(2)
	for _, l := range []*ledger.Ledger{a, b} {
		applyAt(t, l, 7, 5000, one)
		applyAt(t, l, 9, 4000, two) // Ledger time must not go back to 4000.
	}
	if a.Head().Root != b.Head().Root || a.Time() != 5000 || a.RaftIndex() != 9 {
		t.Errorf("%+v at %d and %d, %+v", a.Head(), a.Time(), a.RaftIndex(), b.Head())
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	b = must(ledger.Open("mesh", w.mesh, w.keeper, w.config(fs[1])))
	defer b.Close()
	for mark := range uint64(9) {
		if _, err := b.ApplyAt(ledger.Check([]record.Raw{w.deposit(3)}),
			ledger.Position{Mark: mark + 1}); !errors.Is(err, ledger.ErrAlreadyApplied) {
			t.Errorf("reapplying raft index %d: %v", mark+1, err)
		}
	}
	if rep, err := b.Verify(t.Context(), nil); err != nil || rep.Entries != 2 {
		t.Errorf("Verify = %+v, %v", rep, err)
	}
}

// TestReplaceRejectsBadCopy checks that Replace rejects a copy that does not extend the local log or does not match
// the trusted head.
func TestReplaceRejectsBadCopy(t *testing.T) {
	w := newFixture()
	long := w.open(t, vfs.NewMem())
	for range 8 {
		apply(t, long, w.deposit(1))
	}
	other := newFixture() // This fixture has the same keys.
	for name, tc := range map[string]struct {
		have []record.Raw // entries already in the local ledger
		head func() tree.Head
	}{
		"another log":           {have: []record.Raw{other.deposit(99)}, head: long.Head},
		"another head":          {head: func() tree.Head { return tree.Head{Size: 8, Root: record.Ref{1}} }},
		"shorter than its head": {head: func() tree.Head { return tree.Head{Size: 9} }},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			l := w.open(t, fs)
			if tc.have != nil {
				apply(t, l, tc.have...)
			}
			before := l.Head()
			from := copyOf(t, long, fs)
			if err := l.Replace(from, tc.head()); !errors.Is(err, ledger.ErrCorrupt) {
				t.Errorf("Replace: %v", err)
			}
			if l.Head() != before {
				t.Errorf("the ledger is now %+v", l.Head())
			}
		})
	}
}

// copyOf writes a checkpoint of l to the file system fs and returns its path.
func copyOf(t *testing.T, l *ledger.Ledger, fs *vfs.MemFS) string {
	t.Helper()
	const name = "copy"
	src := ledger.FilesOf(l)
	if err := src.RemoveAll(name); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Checkpoint(name); err != nil {
		t.Fatal(err)
	}
	if _, err := vfs.Clone(src, fs, name, name, vfs.CloneSync); err != nil {
		t.Fatal(err)
	}
	return name
}
