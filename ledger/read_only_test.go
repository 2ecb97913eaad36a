package ledger_test

import (
	"errors"
	"io"
	"os"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
)

// A readOnlyFS fails to lock or create files, like a read-only mount or a write-protected directory.
type readOnlyFS struct {
	vfs.FS
	cause error
}

func (f readOnlyFS) Lock(name string) (io.Closer, error) {
	return nil, &os.PathError{Op: "open", Path: name, Err: f.cause}
}

func (f readOnlyFS) Create(name string, _ vfs.DiskWriteCategory) (vfs.File, error) {
	return nil, &os.PathError{Op: "open", Path: name, Err: f.cause}
}

// TestReadOnlyDisk checks that OpenReadOnly works where it cannot write, and that Open reports the cause rather than
// a held lock.
func TestReadOnlyDisk(t *testing.T) {
	for _, cause := range []error{syscall.EROFS, syscall.EACCES} {
		t.Run(cause.Error(), func(t *testing.T) { checkReadOnlyDisk(t, cause) })
	}
}

func checkReadOnlyDisk(t *testing.T, cause error) {
	w, disk := newFixture(), vfs.NewMem()
	l, err := ledger.Open("mesh", w.mesh, w.keeper, w.config(disk))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := l.Apply([]record.Raw{w.deposit(1), w.deposit(2), w.deposit(3)}); err != nil {
		t.Fatal(err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	c := w.config(readOnlyFS{disk, cause})
	r, err := ledger.OpenReadOnly("mesh", w.mesh, c)
	if err != nil {
		t.Fatal(err)
	}
	if r.Head().Size != 3 {
		t.Errorf("%d entries, want 3", r.Head().Size)
	}
	if err := r.Close(); err != nil {
		t.Error(err)
	}
	if _, err := ledger.Open("mesh", w.mesh, w.keeper, c); !errors.Is(err, cause) ||
		errors.Is(err, ledger.ErrLocked) {
		t.Errorf("Open on a read-only file system = %v, want %v", err, cause)
	}
}
