//go:build slow

package ledger_test

import (
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger"
	"idlemesh/ledger/record"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// TestFlip flips single bits in each file of a ledger. The ledger must either recover fully or report corruption
// without changing its files, and must never silently lose entries. By default the test flips 24 bits per file. With
// IDLEMESH_LONG=1 it flips a bit in every byte of a small ledger.
//
// Slow: This campaign reopens and verifies the ledger after each flipped byte.
func TestFlip(t *testing.T) {
	jobs := 20
	if os.Getenv("IDLEMESH_LONG") != "" {
		jobs = 3
	}
	w := newFixture()
	mem := vfs.NewCrashableMem()
	h := history{roots: map[uint64]record.Ref{}}
	var live *vfs.MemFS // the files as a crash before Close would leave them
	h.last = func() {
		live = mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
	}
	if err := w.appendJobs(mem, jobs, &h); err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(3, 4))
	for _, dir := range []string{"mesh", "mesh/store"} {
		names, err := live.List(dir)
		if err != nil {
			t.Fatal(err)
		}
		slices.Sort(names)
		for _, name := range names {
			if path := dir + "/" + name; path != "mesh/store" && name != "LOCK" && name != "ballast" {
				t.Run(name, func(t *testing.T) { w.flips(t, live, path, &h, rng) })
			}
		}
	}
}

func (w *fixture) flips(t *testing.T, from *vfs.MemFS, path string, h *history, rng *rand.Rand) {
	size := len(readAll(t, from, path))
	refused, recovered := 0, 0
	places := rng.Perm(min(size, usedLen(readAll(t, from, path))))
	if os.Getenv("IDLEMESH_LONG") == "" {
		places = places[:min(len(places), 24)]
	}
	for _, at := range places {
		fs := cloneFS(t, from)
		b := readAll(t, fs, path)
		b[at] ^= 1 << rng.IntN(8)
		writeAll(t, fs, path, b)
		before, err := fs.List("mesh/store")
		if err != nil {
			t.Fatal(err)
		}
		l, err := ledger.Open("mesh", w.mesh, w.keeper, w.config(fs))
		if err == nil {
			if l.UnsignedHead().Size < h.acked {
				t.Errorf("opened with %d of %d entries", l.UnsignedHead().Size, h.acked)
			}
			_, err = l.Verify(t.Context(), nil)
			l.Close()
		} else if after, _ := fs.List("mesh/store"); len(after) != len(before) {
			t.Errorf("the failed Open changed the files: %v to %v", before, after)
		}
		switch {
		case err == nil:
			recovered++
		case strings.Contains(err.Error(), "\n"):
			t.Errorf("the error has more than one line: %v", err)
		case errors.Is(err, ledger.ErrCorrupt):
			refused++
		default:
			t.Errorf("flipped %s: %v", path, err)
		}
	}
	t.Logf("%s, %d bytes: %d recovered, %d reported as corrupt", path, size, recovered, refused)
}

// usedLen returns the length of b without its preallocated trailing zeros.
func usedLen(b []byte) int {
	for i := len(b); i > 0; i-- {
		if b[i-1] != 0 {
			return i
		}
	}
	return max(len(b), 1)
}

func readAll(t *testing.T, fs vfs.FS, path string) []byte {
	t.Helper()
	f, err := fs.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		t.Fatal(err)
	}
	b := make([]byte, st.Size())
	if _, err := f.ReadAt(b, 0); err != nil && len(b) > 0 {
		t.Fatal(err)
	}
	return b
}

func writeAll(t *testing.T, fs vfs.FS, path string, b []byte) {
	t.Helper()
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.Write(slices.Clone(b)); err != nil {
		t.Fatal(err)
	}
}

// unsyncedShares returns the percentages of unsynced data that survive in the simulated crashes. Short tests use only
// 50.
func unsyncedShares(all ...int) []int {
	if testing.Short() {
		return []int{50}
	}
	return all
}

// TestCrash simulates a power failure at each file write, keeping none, half or all of the unsynced data.
// IDLEMESH_LONG=1 runs 500 appends instead of 16.
//
// Slow: This campaign reopens the ledger after a power failure at each write.
func TestCrash(t *testing.T) {
	jobs := 8
	if os.Getenv("IDLEMESH_LONG") != "" {
		jobs = 250
	}
	w := newFixture()
	rng := rand.New(rand.NewPCG(1, 2))
	mem := vfs.NewCrashableMem()
	h := history{roots: map[uint64]record.Ref{}}
	ops := 0
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsRead {
			return nil
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		ops++
		for _, kept := range unsyncedShares(0, 50, 100) {
			left := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: kept, RNG: rng})
			w.checkRecovery(t, left, &h, op.Path)
		}
		return nil
	}))
	if err := w.appendJobs(fs, jobs, &h); err != nil {
		t.Fatal(err)
	}
	if h.acked != uint64(3*jobs+1) || ops < 100 {
		t.Errorf("acknowledged %d in %d operations", h.acked, ops)
	}
}
