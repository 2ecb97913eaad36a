package ledger

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// restoreSuffix is appended to a ledger's directory to name the copy of a backup that is about to replace it.
const restoreSuffix = ".new"

// Restore makes a copy of a verified backup the ledger in dir, and moves any earlier one aside under a name with the
// given time. The ledger must be closed. Restore calls beforeSwap once the copy is durable. If it is interrupted, dir
// has the old ledger, the new one, or none that Open accepts, and it can be repeated. A nil file system means the
// operating system's.
func Restore(files vfs.FS, backup, dir string, now time.Time, beforeSwap func() error) error {
	files = cmp.Or(files, vfs.Default)
	fresh := dir + restoreSuffix
	err := mkdirSynced(files, fresh)
	if err == nil {
		err = copyDir(files, backup, fresh)
	}
	if err == nil {
		err = beforeSwap()
	}
	if err != nil {
		return err
	}
	if err := files.Rename(dir, dir+now.UTC().Format(".20060102T150405.000Z")); err != nil && !isNotExist(err) {
		return err
	}
	if err := syncDir(files, files.PathDir(dir)); err != nil {
		return err
	}
	if err := files.Rename(fresh, dir); err != nil {
		return err
	}
	return syncDir(files, files.PathDir(dir))
}

// checkNoRestore keeps a keeper from starting an empty ledger in the place of one that is being restored.
func checkNoRestore(files vfs.FS, dir string) error {
	_, errLedger := files.Stat(dir)
	if _, err := files.Stat(dir + restoreSuffix); err == nil && isNotExist(errLedger) {
		return errors.New("a restore was interrupted; repeat meshctl ledger restore")
	}
	return nil
}

// copyDir durably replaces the contents of the directory to with a copy of a ledger's files.
func copyDir(files vfs.FS, from, to string) error {
	stale, errStale := files.List(to)
	names, err := files.List(from)
	for _, name := range stale {
		err = cmp.Or(err, files.RemoveAll(files.PathJoin(to, name)))
	}
	for _, name := range names {
		if err == nil && !slices.Contains([]string{headName, "ballast", "mesh.cbor", "mesh.members", "LOCK"}, name) {
			err = copyEntry(files, files.PathJoin(from, name), files.PathJoin(to, name))
		}
	}
	return cmp.Or(errStale, err, syncDir(files, to))
}

func copyEntry(files vfs.FS, from, to string) error {
	switch info, err := files.Stat(from); {
	case err != nil:
		return err
	case info.IsDir():
		if err := files.MkdirAll(to, 0o700); err != nil {
			return err
		}
		return copyDir(files, from, to)
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is not a regular file", from)
	}
	in, err := files.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := files.Create(to, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Sync(), out.Close())
}
