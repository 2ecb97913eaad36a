package ledger_test

import (
	"archive/zip"
	"errors"
	"io"
	"math/rand/v2"
	"path"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
)

// oldEntries is the number of entries in each old-format ledger in testdata.
const oldEntries = 67

// unpack extracts a ledger written by an earlier release from testdata into files.
func unpack(t *testing.T, name string, files vfs.FS) *fixture {
	t.Helper()
	z := must(zip.OpenReader("testdata/" + name))
	defer z.Close()
	w := newFixture()
	if err := files.MkdirAll("mesh/store", 0o700); err != nil {
		t.Fatal(err)
	}
	for _, f := range z.File {
		b := must(io.ReadAll(must(f.Open())))
		if f.Name == "mesh.record" {
			w.mesh = must(record.Open[record.Mesh](b))
			continue
		}
		to := must(files.Create(f.Name, vfs.WriteCategoryUnspecified))
		must(to.Write(b))
		if err := errors.Join(to.Sync(), to.Close()); err != nil {
			t.Fatal(err)
		}
	}
	for _, dir := range []string{"", "mesh", "mesh/store"} {
		d := must(files.OpenDir(dir))
		if err := errors.Join(d.Sync(), d.Close()); err != nil {
			t.Fatal(err)
		}
	}
	return w
}

// TestUpgrade checks that Open upgrades an old-format store, even after a crash partway through. OpenReadOnly cannot
// upgrade, so it must return an error that tells the user to start the keeper.
func TestUpgrade(t *testing.T) {
	for _, name := range []string{"format-1.zip", "format-2.zip"} {
		t.Run(name, func(t *testing.T) { testUpgrade(t, name) })
	}
}

func testUpgrade(t *testing.T, name string) {
	mem := vfs.NewCrashableMem()
	w := unpack(t, name, mem)
	if _, err := ledger.OpenReadOnly("mesh", w.mesh, w.config(mem)); err == nil ||
		!strings.Contains(err.Error(), "start its keeper") {
		t.Errorf("read only: %v", err)
	}
	opened := func(what string, files vfs.FS) {
		l, err := ledger.Open("mesh", w.mesh, w.keeper, w.config(files))
		if err != nil {
			t.Errorf("%s: %v", what, err)
			return
		}
		defer l.Close()
		rep, err := l.Verify(t.Context(), nil)
		if err != nil || rep.Entries != oldEntries {
			t.Errorf("%s: %d entries, %v", what, rep.Entries, err)
		}
		if _, err := files.Stat("mesh/store.upgrade"); err == nil {
			t.Errorf("%s: the upgrade directory was left behind", what)
		}
	}
	var mu sync.Mutex
	rng, ops := rand.New(rand.NewPCG(1, 2)), 0
	opened("upgrade", errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsRead {
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		// To save time, simulate a crash at only every third write. The order of writes varies between runs, so
		// repeated runs cover the others.
		if ops++; ops%3 == 0 {
			opened("stopped at "+op.Path,
				mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: ops % 4 * 33, RNG: rng}))
		}
		return nil
	})))
	if ops < 30 {
		t.Errorf("only %d file operations, want at least 30", ops)
	}
}

// TestUpgradeRefuses checks that Open fails without changing the files if an old store lacks an entry or the store
// has a newer format.
func TestUpgradeRefuses(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(db *pebble.DB) error
		says   string
	}{
		"an entry is gone": {func(db *pebble.DB) error {
			return db.Delete([]byte("e/\x00\x00\x00\x00\x00\x00\x00\x05"), pebble.Sync)
		}, "entry 5 is missing"},
		"a newer release": {func(db *pebble.DB) error {
			return db.Set([]byte("m/format"), append([]byte{9}, make([]byte, 32)...), pebble.Sync)
		}, "install a newer release"},
	} {
		mem := vfs.NewMem()
		w := unpack(t, "format-2.zip", mem)
		tamper(t, mem, "m/format", func(db *pebble.DB, _, _ []byte) error { return tc.change(db) })
		before := must(mem.List(path.Join("mesh", "store")))
		if _, err := ledger.Open("mesh", w.mesh, w.keeper, w.config(mem)); err == nil ||
			!strings.Contains(err.Error(), tc.says) {
			t.Errorf("%s: %v", name, err)
		}
		if after := must(mem.List(path.Join("mesh", "store"))); len(after) != len(before) {
			t.Errorf("%s: the failed Open changed the files: %v to %v", name, before, after)
		}
	}
}
