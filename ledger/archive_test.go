package ledger_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// filledLedger returns a ledger with 600 old entries, 300 that are an hour newer, and the first entry.
func filledLedger(t *testing.T, w *fixture, files vfs.FS) (*ledger.Ledger, record.Raw) {
	l := w.open(t, files)
	var raws []record.Raw
	for range 900 {
		raws = append(raws, w.deposit(1))
	}
	apply(t, l, raws[:600]...)
	w.now = w.now.Add(time.Hour)
	apply(t, l, raws[600:]...)
	return l, raws[0]
}

// checkWhole checks that a ledger verifies, has all 900 entries, and proves old ones.
func checkWhole(t *testing.T, w *fixture, l *ledger.Ledger) {
	t.Helper()
	if rep, err := l.Verify(t.Context(), nil); err != nil || rep.Entries != 900 {
		t.Fatalf("Verify = %+v, %v", rep, err)
	}
	for _, index := range []uint64{0, 255, 256, 511, 512, 899} {
		proven := must(tree.Check(must(l.Prove(index)), w.mesh))
		if row := must(l.Entry(index)); !bytes.Equal(row.Entry, proven.Entry.Raw()) {
			t.Errorf("entry %d differs from the one in its proof", index)
		}
	}
}

func TestArchivedEntriesAreStillServed(t *testing.T) {
	w, files := newFixture(), vfs.NewMem()
	l, first := filledLedger(t, w, files)
	bundle, earlier := must(l.Bundle(1, 256)), l.Head()
	if n := must(l.Archive(t.Context(), "cold", record.At(w.now.Add(-2*time.Hour)), nil)); n != 0 {
		t.Errorf("archived %d entries that are too new", n)
	}
	if n := must(l.Archive(t.Context(), "cold", record.At(w.now), nil)); n != 512 {
		t.Fatalf("archived %d entries, want two bundles", n)
	}
	must(0, l.Close())
	l = w.open(t, files)
	checkWhole(t, w, l)
	if o := apply(t, l, first)[0]; !o.Known || o.Index != 0 || !bytes.Equal(must(l.Bundle(1, 256)), bundle) {
		t.Errorf("a duplicate of an archived entry gave %+v, or a bundle has changed", o)
	}
	must(l.Rebuild(t.Context(), "rebuilt", nil))
	must(0, l.Backup("backup", earlier))
	must(l.Checkpoint("snapshot"))
	must(l.Archive(t.Context(), "colder", 1, nil))
	must(0, files.RemoveAll("cold"))
	checkWhole(t, w, l)

	must(0, files.RemoveAll("colder")) // Copies need no archive.
	backup := must(ledger.OpenReadOnly("backup", w.mesh, w.config(files)))
	defer backup.Close()
	checkWhole(t, w, backup)
	other := must(ledger.Open("other", w.mesh, w.keeper, w.config(files)))
	defer other.Close()
	must(0, other.Replace("snapshot", earlier))
	checkWhole(t, w, other)
}

func TestLedgerWorksWithoutItsArchive(t *testing.T) {
	w, files := newFixture(), vfs.NewMem()
	l, first := filledLedger(t, w, files)
	must(l.Archive(t.Context(), "cold", record.At(w.now), nil))
	must(0, l.Close())
	must(0, files.Rename("cold/tile/entries/000", "saved"))
	must(0, files.Rename("cold/tile/entries/001", "cold/tile/entries/000"))
	l = w.open(t, files)
	_, errDamaged := l.Prove(0)
	_, errMissing := l.Entry(256)
	_, errDuplicate := l.Apply([]record.Raw{first})
	_, errVerify := l.Verify(t.Context(), nil)
	screened := ledger.Check([]record.Raw{first, w.deposit(1)})
	w.seq[public(w.mint).ID()]--
	l.Screen(screened)
	if screened.Err(1) != nil {
		t.Errorf("a new entry was screened out: %v", screened.Err(1))
	}
	errs := []error{
		screened.Err(0), errDamaged, errMissing, errDuplicate, errVerify, l.CheckArchive(), l.Backup("b", l.Head()),
	}
	for i, err := range errs {
		if !errors.Is(err, ledger.ErrArchive) || errors.Is(err, ledger.ErrCorrupt) {
			t.Errorf("operation %d: got %v, want ErrArchive", i, err)
		}
	}
	if _, err := l.Archive(t.Context(), "cold", 1, nil); err == nil || !strings.Contains(err.Error(), "another ledger") {
		t.Errorf("Archive over a foreign bundle: %v", err)
	}
	must(l.Prove(899))
	must(0, files.Rename("cold/tile/entries/000", "cold/tile/entries/001"))
	must(0, files.Rename("saved", "cold/tile/entries/000"))
	checkWhole(t, w, l)
	must(0, files.RemoveAll("cold"))
	apply(t, l, w.deposit(1))
}

// crashPoints returns a file system over mem that records the state that a crash would leave before each write.
func crashPoints(mem *vfs.MemFS) (files vfs.FS, recording func(bool), states func() []*vfs.MemFS) {
	var (
		mu  sync.Mutex
		on  bool
		all []*vfs.MemFS
	)
	files = errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if on && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			all = append(all, mem.CrashClone(vfs.CrashCloneCfg{}), mem.CrashClone(vfs.CrashCloneCfg{
				UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1)),
			}))
		}
		return nil
	}))
	return files, func(b bool) { mu.Lock(); on = b; mu.Unlock() }, func() []*vfs.MemFS { return all }
}

// TestRestoreSurvivesACrashAtAnyStep checks that an interrupted restore never leaves an empty or partial ledger, and
// that repeating it gives the backup's.
func TestRestoreSurvivesACrashAtAnyStep(t *testing.T) {
	w := newFixture()
	files, recording, states := crashPoints(vfs.NewCrashableMem())
	l := w.open(t, files)
	apply(t, l, w.deposit(1), w.deposit(2))
	saved := l.Head()
	must(0, l.Backup("backup", saved))
	apply(t, l, w.deposit(3))
	must(0, l.Close())
	nothing := func() error { return nil }
	recording(true)
	must(0, ledger.Restore(files, "backup", "mesh", w.now, nothing))
	recording(false)
	refusals := 0
	for i, crashed := range states() {
		if l, err := ledger.Open("mesh", w.mesh, w.keeper, w.config(crashed)); err != nil {
			refusals++
			if !strings.Contains(err.Error(), "restore was interrupted") {
				t.Errorf("step %d: %v", i, err)
			}
		} else if size := l.Head().Size; l.Close() != nil || size < 2 {
			t.Errorf("step %d: the ledger has %d entries", i, size)
		}
		must(0, ledger.Restore(crashed, "backup", "mesh", w.now.Add(time.Second), nothing))
		l := must(ledger.Open("mesh", w.mesh, w.keeper, w.config(crashed)))
		if rep, err := l.Verify(t.Context(), nil); errors.Join(err, l.Close()) != nil || rep.Head.Root != saved.Root {
			t.Errorf("step %d: Verify = %+v, %v", i, rep, err)
		}
	}
	if refusals == 0 {
		t.Error("no crash fell between the two renames")
	}
}
