package ledger_test

import (
	"errors"
	"os"
	"path"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
)

// A smallDisk is a file system that reports a configurable amount of free space.
type smallDisk struct {
	vfs.FS
	free atomic.Uint64
}

func (d *smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: d.free.Load(), TotalBytes: 1 << 40}, nil
}

func TestDiskFull(t *testing.T) {
	w := newFixture()
	disk := &smallDisk{FS: vfs.NewMem()}
	disk.free.Store(1 << 30)
	l := w.open(t, disk)
	apply(t, l, w.deposit(5))
	if st, err := disk.Stat("mesh/ballast"); err != nil || st.Size() == 0 {
		t.Errorf("ballast: %v, %v", st, err)
	}
	disk.free.Store(63 << 20)
	next := w.deposit(6)
	for range 3 {
		if _, err := l.Apply([]record.Raw{next}); !errors.Is(err, ledger.ErrFull) {
			t.Errorf("append to a full disk: %v", err)
		}
	}
	if _, err := disk.Stat("mesh/ballast"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the ballast file was not removed: %v", err)
	}
	if got := rows(t, l, ledger.Query{}); len(got) != 1 {
		t.Errorf("query on a full disk returned %d entries, want 1", len(got))
	}
	disk.free.Store(1 << 30)
	apply(t, l, next)
}

// TestWALWriteRetriesOnFullDisk makes WAL writes fail with ENOSPC although the disk reports free space. Apply must
// return promptly, and the blocked commit must complete once writes succeed again.
func TestWALWriteRetriesOnFullDisk(t *testing.T) {
	w := newFixture()
	var full atomic.Bool
	disk := &smallDisk{FS: errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if full.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpRemove &&
			path.Ext(op.Path) == ".log" {
			return &os.PathError{Op: "write", Path: op.Path, Err: syscall.ENOSPC}
		}
		return nil
	}))}
	disk.free.Store(1 << 30)
	l := w.open(t, disk)
	apply(t, l, w.deposit(5))
	full.Store(true)
	next := w.deposit(6)
	begin := time.Now()
	if _, err := l.Apply([]record.Raw{next}); !errors.Is(err, ledger.ErrFull) {
		t.Fatalf("append on a full disk: %v", err)
	}
	t.Logf("refused after %v", time.Since(begin))
	full.Store(false)
	for { // The blocked commit finishes in the background, so retrying the entry eventually reports it as a duplicate.
		outs, err := l.Apply([]record.Raw{next})
		if errors.Is(err, ledger.ErrFull) {
			time.Sleep(time.Millisecond)
			continue
		}
		if err != nil || !outs[0].Known || outs[0].Index != 1 {
			t.Fatalf("append after freeing space: %+v, %v", outs, err)
		}
		break
	}
	if rep, err := l.Verify(t.Context(), nil); err != nil || rep.Entries != 2 {
		t.Errorf("Verify = %+v, %v", rep, err)
	}
}

// TestCloseOnFullDisk closes a ledger whose commit is blocked by a full disk.
func TestCloseOnFullDisk(t *testing.T) {
	w := newFixture()
	var full atomic.Bool
	mem := vfs.NewCrashableMem()
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if full.Load() && op.Kind == errorfs.OpFileWrite && path.Ext(op.Path) == ".log" {
			return &os.PathError{Op: "write", Path: op.Path, Err: syscall.ENOSPC}
		}
		return nil
	}))
	l, err := ledger.Open("mesh", w.mesh, w.keeper, w.config(fs))
	if err != nil {
		t.Fatal(err)
	}
	apply(t, l, w.deposit(5))
	full.Store(true)
	if _, err := l.Apply([]record.Raw{w.deposit(6)}); !errors.Is(err, ledger.ErrFull) {
		t.Errorf("append on a full disk: %v", err)
	}
	if err := l.Close(); !errors.Is(err, ledger.ErrFull) {
		t.Errorf("Close: %v", err)
	}
	left := mem.CrashClone(vfs.CrashCloneCfg{})
	again, err := ledger.Open("mesh", w.mesh, w.keeper, w.config(left))
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	if n := again.Head().Size; n != 1 && n != 2 {
		t.Errorf("%d entries are left", n)
	}
}

// TestCorruptionWhileOpen corrupts the SSTables of a running ledger. Once the ledger notices, every call must return
// ErrCorrupt, and the process must not exit.
func TestCorruptionWhileOpen(t *testing.T) {
	w := newFixture()
	mem := vfs.NewMem()
	w.fill(t, mem, 500) // These entries overflow the memtable, which forces Pebble to write SSTables.
	l, err := ledger.Open("mesh", w.mesh, w.keeper, w.config(mem))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for err == nil { // Repeat, because a compaction may have rewritten the tables meanwhile.
		corruptTables(t, mem)
		_, err = l.Verify(t.Context(), nil)
	}
	if !errors.Is(err, ledger.ErrCorrupt) {
		t.Errorf("Verify: %v", err)
	}
	if _, err := l.Apply([]record.Raw{w.deposit(1)}); !errors.Is(err, ledger.ErrCorrupt) {
		t.Errorf("Apply: %v", err)
	}
	if _, err := l.Entry(0); !errors.Is(err, ledger.ErrCorrupt) {
		t.Errorf("Entry: %v", err)
	}
}

// corruptTables overwrites bytes throughout every SSTable.
func corruptTables(t *testing.T, mem vfs.FS) {
	t.Helper()
	for _, name := range must(mem.List("mesh/store")) {
		if path.Ext(name) != ".sst" {
			continue
		}
		f := must(mem.OpenReadWrite("mesh/store/"+name, vfs.WriteCategoryUnspecified))
		for at := int64(0); at < 1<<20; at += 97 {
			must(f.WriteAt([]byte{0xff}, at))
		}
		f.Close()
	}
}

func TestOpenOnFullDisk(t *testing.T) {
	w := newFixture()
	var full atomic.Bool
	disk := &smallDisk{FS: errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if full.Load() && path.Ext(op.Path) == ".log" && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			return &os.PathError{Op: "create", Path: op.Path, Err: syscall.ENOSPC}
		}
		return nil
	}))}
	if _, err := ledger.Open("mesh", w.mesh, w.keeper, w.config(disk)); !errors.Is(err, ledger.ErrFull) {
		t.Errorf("Open with no free space: %v", err)
	}
	disk.free.Store(1 << 30)
	full.Store(true)
	if _, err := ledger.Open("mesh", w.mesh, w.keeper, w.config(disk)); !errors.Is(err, ledger.ErrFull) {
		t.Errorf("Open with failing WAL writes: %v", err)
	}
}
